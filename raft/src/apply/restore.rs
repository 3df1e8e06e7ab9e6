//! Creates checkpoints of the state, and replaces the state with one.

use std::io;

use futures::stream;
use openraft::RaftLogReader;

use super::{Adapter, Position, Progress};
use crate::StateMachineError;
use crate::checkpoint::Checkpoint;
use crate::log::LogStore;
use crate::types::LogId;

impl Adapter {
    /// Returns a checkpoint of the current state, and its position.
    pub(crate) async fn checkpoint(&self) -> io::Result<(Checkpoint, Position)> {
        let adapter = self.clone();
        // In a task of its own, so that a checkpoint is completed even if its reader leaves.
        tokio::spawn(async move {
            let exclusive = adapter.0.exclusive.lock().await;
            let begun = adapter.call(|shared| {
                let files = shared.checkpoint_dir.create("out")?;
                shared.machine.checkpoint(files.dir())?;
                Ok((files, shared.progress.lock().position.clone()))
            });
            let (files, position) = begun.await?;
            drop(exclusive);
            let machine = adapter.0.machine.clone();
            let complete = move || {
                machine
                    .complete_checkpoint(files.dir())
                    .map(|()| (files, position))
            };
            tokio::task::spawn_blocking(complete)
                .await?
                .map_err(io::Error::other)
        })
        .await?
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
            *shared.progress.lock() = Progress {
                position: position.clone(),
                flushed: Some(position),
            };
            shared.applied.send_replace(next);
            Ok(())
        })
        .await
    }

    /// Replaces the state with a checkpoint at or before the applied entry, and applies the entries in between again.
    /// Raft sees no change of position.
    ///
    /// Returns `false`, and changes nothing, if the log no longer has those entries. After an error the state is
    /// unusable.
    pub(crate) async fn rebuild(
        &self,
        files: Checkpoint,
        at: &Position,
        mut log: LogStore,
    ) -> io::Result<bool> {
        let _exclusive = self.0.exclusive.lock().await;
        let (from, to) = (at.next(), self.position().next());
        debug_assert!(from <= to, "the checkpoint must not be ahead of the state");
        let entries = log.try_get_log_entries(from..to).await?;
        if entries.len() as u64 != to - from {
            return Ok(false);
        }
        self.restore(files, at.applied).await?;
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        self.apply_entries(stream::iter(entries)).await?;
        self.call(|shared| {
            shared.machine.flush()?;
            let mut progress = shared.progress.lock();
            progress.flushed = Some(progress.position.clone());
            Ok(true)
        })
        .await
    }
}
