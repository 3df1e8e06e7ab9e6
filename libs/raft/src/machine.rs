//! The interface that a replicated state machine implements.
//!
//! It is deliberately small and synchronous. A state machine sees nothing of Raft but an opaque position, which it
//! stores with its state. Each group calls its state machine from one dedicated thread, so calls never overlap and may
//! block on disk.

use std::error::Error;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ozone_common::checksum::RunningCrc;

/// One committed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// Log index. Strictly increasing, with gaps for Raft-internal entries.
    pub index: u64,
    /// Term of the leader that proposed it.
    pub term: u64,
    pub data: Bytes,
}

/// Committed commands to apply in one atomic write.
#[derive(Debug, Clone, Copy)]
pub struct ApplyBatch<'a> {
    /// In log order; may be empty when only the position moves.
    pub commands: &'a [Command],
    /// To be stored in the same atomic write as the effects of the commands, and returned by
    /// [`StateMachine::load`].
    pub position: &'a [u8],
}

/// The summary of one table of a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableChecksum {
    pub name: String,
    pub rows: u64,
    /// CRC-32C of all keys and values.
    pub crc32c: u32,
}

impl TableChecksum {
    /// Summarises the keys and values that `scan` passes to its argument, in that order.
    pub fn of<E>(
        name: &str,
        scan: impl FnOnce(&mut dyn FnMut(&[u8], &[u8])) -> Result<(), E>,
    ) -> Result<Self, E> {
        let (mut rows, mut crc) = (0, RunningCrc::default());
        scan(&mut |key, value| {
            rows += 1;
            for field in [key, value] {
                crc.update(&(field.len() as u64).to_be_bytes());
                crc.update(field);
            }
        })?;
        Ok(Self {
            name: name.to_owned(),
            rows,
            crc32c: crc.value(),
        })
    }
}

/// A failure of the state machine itself (I/O, corruption). A rejected command is a reply, not an error. The group
/// stops on this error, because the replica may have diverged, unless [`StateMachine::corruption`] explains it.
#[derive(Debug, thiserror::Error)]
#[error("state machine: {0}")]
pub struct StateMachineError(#[source] Box<dyn Error + Send + Sync>);

impl StateMachineError {
    /// Wraps any error or message.
    pub fn new(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(cause.into())
    }
}

impl From<std::io::Error> for StateMachineError {
    fn from(cause: std::io::Error) -> Self {
        Self::new(cause)
    }
}

/// Directories of the live state that belong to a checkpoint. They do not change while this exists. Dropping it may block.
pub trait Pinned: std::fmt::Debug + Send + Sync {
    /// Returns the name of each directory in the checkpoint, separated by `/`, and its place.
    fn dirs(&self) -> Vec<(String, PathBuf)>;

    /// Returns false once a [`restore`](StateMachine::restore) has begun, which puts other files in those places.
    fn is_intact(&self) -> bool;
}

/// One state machine replicated by one Raft group.
///
/// All methods may block; the adapter calls them on a dedicated thread, never on async threads, and
/// never two at once.
pub trait StateMachine: Send + Sync + 'static {
    /// Returns the position stored by the last [`apply`](Self::apply) or [`restore`](Self::restore), or `None` for a
    /// new state.
    ///
    /// After a crash the position may be older, provided that the state matches it. The log replays the rest.
    fn load(&self) -> Result<Option<Vec<u8>>, StateMachineError>;

    /// Applies committed commands in order and returns one reply per command.
    ///
    /// State and position must change atomically, but need not be durable yet. The result must be deterministic: it
    /// depends only on the state and the commands.
    fn apply(&self, batch: ApplyBatch<'_>) -> Result<Vec<Bytes>, StateMachineError>;

    /// Returns whether `command` must be the last of its batch, because the state machine needs the state as of exactly
    /// this command.
    fn ends_batch(&self, _command: &Command) -> bool {
        false
    }

    /// Makes all applied commands durable. The log may then purge them.
    fn flush(&self) -> Result<(), StateMachineError>;

    /// Writes a copy of the state and its position (say a hard-linked checkpoint)
    /// into the existing, empty directory `dir`.
    fn checkpoint(&self, dir: &Path) -> Result<(), StateMachineError>;

    /// Returns the parts of the checkpoint in `dir` that stay where they are. Directly follows each successful
    /// [`checkpoint`](Self::checkpoint).
    fn pin(&self, _dir: &Path) -> Option<Box<dyn Pinned>> {
        None
    }

    /// Durably replaces the state with another member's [`checkpoint`](Self::checkpoint) in `dir`. A crash must leave
    /// either the old or the new state. The implementation may move files out of `dir`, which is removed afterwards.
    fn restore(&self, dir: &Path) -> Result<(), StateMachineError>;

    /// Removes the old state, if a [`restore`](Self::restore) has kept it.
    fn discard_previous(&self) -> Result<(), StateMachineError> {
        Ok(())
    }

    /// Returns the directory for checkpoints in transit, on the filesystem of the state. By default they are kept
    /// beside the log.
    fn checkpoint_dir(&self) -> Option<PathBuf> {
        None
    }

    /// Returns the corruption that any call has found since the last [`restore`](Self::restore). A member of a service
    /// then takes a new copy. Called from any thread; must not block.
    fn corruption(&self) -> Option<String> {
        None
    }

    /// Resets [`corruption`](Self::corruption), after a later checkpoint has proved intact. Must not block.
    fn clear_corruption(&self) {}

    /// Reads a complete checkpoint in `dir`, and returns the first corruption in it. Runs on another thread, while
    /// applies continue. `pace` receives the bytes read since its last call, and returns whether to continue.
    fn verify(
        &self,
        _dir: &Path,
        _pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<String>, StateMachineError> {
        Ok(None)
    }

    /// Returns the checksums of the current state, without its position. It runs on a thread
    /// of its own, and applies continue as soon as it calls `pinned`: it must hold a stable view by then.
    fn checksum(&self, _pinned: &mut dyn FnMut()) -> Result<Vec<TableChecksum>, StateMachineError> {
        Err(StateMachineError::new(
            "this state machine has no checksums",
        ))
    }
}
