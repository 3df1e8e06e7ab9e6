//! Runs openraft's storage test suite against the log and the adapter.

use bytes::Bytes;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;

use super::*;
use crate::apply::Adapter;
use crate::snapshot::SnapshotDir;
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

struct Builder;

impl StoreBuilder<Types, LogStore, Adapter, Fixture> for Builder {
    async fn build(&self) -> Result<(Fixture, LogStore, Adapter), StorageError<Types>> {
        let fixture = Fixture::real();
        let log = fixture.open().unwrap();
        let snapshot_dir =
            SnapshotDir::open(fixture.disk.clone(), fixture.dir.join("../snapshot")).unwrap();
        let adapter = Adapter::start(Arc::new(Positions::default()), snapshot_dir, "suite")
            .await
            .unwrap();
        Ok((fixture, log, adapter))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_storage_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}
