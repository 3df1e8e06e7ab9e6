//! Runs openraft's storage test suite against the log and the adapter.

use bytes::Bytes;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, StorageError};
use parking_lot::Mutex;

use super::*;
use crate::apply::{Adapter, Snapshot};
use crate::checkpoint::{Checkpoint, CheckpointDir};
use crate::types::{LogId, SnapshotMeta, StoredMembership};
use crate::{ApplyBatch, StateMachine, StateMachineError};

/// A state machine that stores only its position.
#[derive(Default)]
struct Positions(Mutex<Option<Vec<u8>>>);

impl StateMachine for Positions {
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError> {
        Ok(self.0.lock().clone())
    }

    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError> {
        *self.0.lock() = Some(batch.position.to_vec());
        Ok(vec![Bytes::new(); batch.commands.len()])
    }

    fn flush(&self) -> Result<(), StateMachineError> {
        Ok(())
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), StateMachineError> {
        Ok(std::fs::write(
            dir.join("position"),
            self.0.lock().clone().unwrap_or_default(),
        )?)
    }

    fn restore(&self, dir: &Path) -> Result<(), StateMachineError> {
        *self.0.lock() = Some(std::fs::read(dir.join("position"))?);
        Ok(())
    }
}

/// The suite passes a snapshot's files from one state machine to another, which a real member fetches itself.
struct WithFiles(Adapter);

impl RaftStateMachine<Types> for WithFiles {
    type SnapshotData = Option<Checkpoint>;
    type SnapshotBuilder = Adapter;

    async fn applied_state(&mut self) -> std::io::Result<(Option<LogId>, StoredMembership)> {
        self.0.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> std::io::Result<()>
    where
        S: futures::Stream<Item = std::io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        self.0.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Adapter {
        self.0.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        files: Option<Checkpoint>,
    ) -> std::io::Result<()> {
        self.0.install_snapshot(meta, files).await
    }

    async fn get_current_snapshot(&mut self) -> std::io::Result<Option<Snapshot>> {
        if self.0.get_current_snapshot().await?.is_none() {
            return Ok(None);
        }
        let (files, position) = self.0.checkpoint().await?;
        Ok(Some(Snapshot {
            meta: position.meta(),
            snapshot: Some(files),
        }))
    }
}

struct Builder;

impl StoreBuilder<Types, LogStore, WithFiles, Fixture> for Builder {
    async fn build(&self) -> Result<(Fixture, LogStore, WithFiles), StorageError<Types>> {
        let fixture = Fixture::real();
        let log = fixture.open().unwrap();
        let checkpoint_dir =
            CheckpointDir::open(fixture.disk.clone(), fixture.dir.join("../snapshot")).unwrap();
        let adapter = Adapter::start(
            Arc::new(Positions::default()),
            checkpoint_dir,
            None,
            "suite",
        )
        .await
        .unwrap();
        Ok((fixture, log, WithFiles(adapter)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_storage_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}
