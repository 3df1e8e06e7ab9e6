//! Creates checkpoints of the state, and replaces the state with one.

use std::io;
use std::sync::atomic::Ordering;

use futures::TryStreamExt;
use openraft::RaftLogReader;
use ozone_common::supervisor;

use super::{Adapter, Position};
use crate::StateMachineError;
use crate::checkpoint::Checkpoint;
use crate::log::LogStore;
use crate::types::LogId;

impl Adapter {
    /// Returns a checkpoint of the current state, and its position.
    pub(crate) async fn checkpoint(&self) -> io::Result<(Checkpoint, Position)> {
        let adapter = self.clone();
        // In a task of its own, so that the lock lasts as long as the call, even if the reader leaves.
        tokio::spawn(async move {
            let _exclusive = adapter.0.exclusive.lock().await;
            let created = adapter.call(|shared| {
                let files = shared.checkpoint_dir.create("out")?;
                shared.machine.checkpoint(files.dir())?;
                files.add_pinned(shared.machine.pin(files.dir()));
                Ok((files, shared.progress.lock().position.clone()))
            });
            created.await
        })
        .await?
    }

    /// Reads a checkpoint, and returns the first corruption in it. See [`crate::StateMachine::verify`].
    pub(crate) async fn verify(
        &self,
        files: Checkpoint,
        mut pace: impl FnMut(u64) -> bool + Send + 'static,
    ) -> io::Result<Option<String>> {
        let (machine, prefix) = (
            self.0.machine.clone(),
            format!("{}/", files.dir().display()),
        );
        let found = supervisor::spawn_blocking(move || machine.verify(files.dir(), &mut pace));
        let found = found.await?.map_err(io::Error::other)?;
        // The checkpoint's directory is temporary.
        Ok(found.map(|cause| cause.replace(&prefix, "")))
    }

    /// Removes the state that a restore has replaced.
    pub(crate) async fn discard_previous(&self) {
        if let Err(cause) = self.call(|shared| shared.machine.discard_previous()).await {
            tracing::warn!(%cause, "cannot remove the replaced state");
        }
    }

    /// Returns a number that changes whenever the state is replaced.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::SeqCst)
    }

    /// While this is set, the log keeps the entries that a [rebuild](Self::rebuild) needs.
    pub(crate) fn set_rebuilding(&self, rebuilding: bool) {
        self.0.rebuilding.store(rebuilding, Ordering::SeqCst);
    }

    pub(crate) fn is_rebuilding(&self) -> bool {
        self.0.rebuilding.load(Ordering::SeqCst)
    }

    /// Replaces the state with a checkpoint whose last entry is `expected`.
    pub(super) async fn restore(
        &self,
        files: Checkpoint,
        expected: Option<LogId>,
    ) -> io::Result<()> {
        self.call(move |shared| {
            shared.machine.restore(files.dir())?;
            let loaded = shared.machine.load()?;
            let loaded = loaded
                .ok_or_else(|| StateMachineError::new("the restored state has no position"))?;
            let position = Position::decode(&loaded)?;
            if position.applied != expected {
                let got = position.applied;
                let message =
                    format!("restored state is at {got:?}, but the snapshot is at {expected:?}");
                return Err(StateMachineError::new(message));
            }
            let next = position.next();
            shared.progress.lock().position = position;
            shared.record_flush();
            shared.generation.fetch_add(1, Ordering::SeqCst);
            shared.set_halted(None);
            shared.applied.send_replace(next);
            Ok(())
        })
        .await
    }

    /// Replaces the state with a checkpoint at or before the last applied or skipped entry, and applies the entries in
    /// between. Raft sees no change of position.
    ///
    /// Returns `false`, and changes nothing, if the log no longer has those entries. After an error the state has
    /// halted.
    pub(crate) async fn rebuild(
        &self,
        files: Checkpoint,
        at: &Position,
        log: LogStore,
    ) -> io::Result<bool> {
        let _exclusive = self.0.exclusive.lock().await;
        let to = self.position().next().max(self.skipped_to());
        debug_assert!(
            at.next() <= to,
            "the checkpoint must not be ahead of the state"
        );
        if log.purged() > at.applied {
            return Ok(false);
        }
        let rebuilt = self.restore_and_replay(files, at, to, log).await;
        if let Err(cause) = &rebuilt {
            self.0
                .set_halted(Some(format!("cannot install a new copy: {cause}")));
            self.0.skip_to(to);
        }
        rebuilt.map(|()| true)
    }

    async fn restore_and_replay(
        &self,
        files: Checkpoint,
        at: &Position,
        to: u64,
        log: LogStore,
    ) -> io::Result<()> {
        self.restore(files, at.applied).await?;
        let mut reader = log.clone();
        let entries = reader.entries_stream(at.next()..to).await;
        self.apply_entries(Box::pin(entries.map_ok(|entry| (entry, None))))
            .await?;
        // A purge that began before the rebuild may have left a gap.
        if self.position().next() != to || log.purged() > at.applied {
            return Err(io::Error::other("the log cannot be applied to it"));
        }
        self.call(|shared| {
            shared.machine.flush()?;
            shared.record_flush();
            Ok(())
        })
        .await
    }
}
