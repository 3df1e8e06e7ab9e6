//! A state machine that is too corrupt to apply entries *halts*. Its member still votes and stores the log, and the
//! adapter skips the entries. Nothing is flushed, so the log keeps them until a new copy can apply them.
//!
//! The only member of a group gets no copy. It halts only if its state has every acknowledged command, and then still
//! serves reads.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ozone_common::checksum::crc32c;
use ozone_disk::{Disk, replace_file};
use prost::Message;

use super::{Adapter, Position, Shared};
use crate::StateMachineError;

/// The position of the last flush. The log is not purged beyond it.
pub(super) const FLUSHED: &str = "flushed";
/// The position at which the only member has halted. It has acknowledged no later entry.
const HALTED: &str = "halted";

/// Positions that are stored beside the log, for a start with a corrupt state. Each file ends with its CRC-32C. All
/// methods block.
pub(crate) struct PositionFiles {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
}

impl PositionFiles {
    fn load(&self, name: &str) -> Option<Position> {
        let content = self.disk.read(&self.dir.join(name)).ok()?;
        let (encoded, crc) = content.split_last_chunk::<4>()?;
        Position::decode(encoded)
            .ok()
            .filter(|_| crc32c(encoded) == u32::from_be_bytes(*crc))
    }

    /// A failure only prevents a start with a corrupt state.
    pub(super) fn save(&self, name: &str, position: &Position) {
        let (path, mut content) = (self.dir.join(name), position.to_wire().encode_to_vec());
        content.extend(crc32c(&content).to_be_bytes());
        if let Err(cause) = replace_file(&*self.disk, &path, &content) {
            tracing::warn!(path = %path.display(), %cause, "cannot record the position of the state");
        }
    }

    fn take(&self, name: &str) -> io::Result<Option<Position>> {
        let position = self.load(name);
        if position.is_some() {
            self.disk.remove_file(&self.dir.join(name))?;
            self.disk.sync_dir(&self.dir)?;
        }
        Ok(position)
    }
}

/// Whether the state follows the log.
#[derive(Debug, Clone, Default)]
pub(super) struct Halt {
    cause: Option<String>,
    /// Whether the halted state has every acknowledged command.
    is_readable: bool,
    /// Index after the last skipped entry.
    skipped_to: u64,
    /// For a member that was the only voter at its start: no earlier process has acknowledged an entry from here on.
    unacknowledged_from: Option<u64>,
}

impl Halt {
    pub(super) fn at_start(cause: Option<String>) -> Self {
        Self {
            cause,
            ..Self::default()
        }
    }
}

impl Shared {
    pub(super) fn is_halted(&self) -> bool {
        self.halt.borrow().cause.is_some()
    }

    /// Halts without serving reads, or resumes with `None`.
    pub(super) fn set_halted(&self, cause: Option<String>) {
        self.halt
            .send_modify(|halt| (halt.cause, halt.is_readable) = (cause, false));
    }

    pub(super) fn skip_to(&self, next: u64) {
        self.halt
            .send_modify(|halt| halt.skipped_to = halt.skipped_to.max(next));
    }

    /// Halts if corruption explains `error`. Otherwise returns it, which stops the group. Blocks.
    pub(super) fn halt_after(&self, error: StateMachineError) -> Result<(), StateMachineError> {
        let Some(cause) = self.machine.corruption() else {
            return Err(error);
        };
        let position = self.progress.lock().position.clone();
        let alone_from = self.halt.borrow().unacknowledged_from;
        let alone_from = alone_from.filter(|_| position.membership.voter_ids().count() <= 1);
        if let Some((from, files)) = alone_from.zip(self.files.as_ref()) {
            if position.next() < from {
                return Err(error);
            }
            // Without the flush, the next start may be unable to reach this position.
            if let Err(cause) = self.machine.flush() {
                tracing::warn!(%cause, "cannot flush the corrupt state");
            }
            files.save(HALTED, &position);
        }
        tracing::error!(%error, index = position.next(), "the database is corrupt, and applies no further entries");
        self.halt.send_modify(|halt| {
            (halt.cause, halt.is_readable) = (Some(cause), alone_from.is_some())
        });
        Ok(())
    }
}

impl Adapter {
    /// Gives Raft a position to start from, if the state is unreadable or older than the log, which begins at `first`.
    /// Does nothing if no such position is recorded.
    pub(crate) async fn adopt_flushed_position(&self, first: u64) -> io::Result<()> {
        if !self.is_halted() && self.position().next() >= first {
            return Ok(());
        }
        self.call(move |shared| {
            let flushed = shared.files.as_ref().and_then(|files| files.load(FLUSHED));
            // The only voter refuses to start with a state that is too old, and explains that.
            let is_usable = |at: &Position| {
                at.next() >= first && (shared.is_halted() || at.membership.voter_ids().count() > 1)
            };
            if let Some(position) = flushed.filter(is_usable) {
                let lost = || format!("it is missing, or older than log entry {first}");
                shared.set_halted(Some(shared.machine.corruption().unwrap_or_else(lost)));
                let mut progress = shared.progress.lock();
                progress.flushed = Some(position.clone());
                progress.position = position;
            }
            Ok(())
        })
        .await
    }

    /// Declares, before Raft starts, that this member is the only voter, and that its log ends before `log_end`.
    pub(crate) async fn start_alone(&self, log_end: u64) -> io::Result<()> {
        self.call(move |shared| {
            if let Some(files) = &shared.files {
                let from = files.take(HALTED)?.map_or(log_end, |halted| halted.next());
                shared
                    .halt
                    .send_modify(|halt| halt.unacknowledged_from = Some(from));
            }
            Ok(())
        })
        .await
    }

    pub(crate) fn clear_corruption(&self) {
        self.0.machine.clear_corruption();
    }

    /// Returns why the state is corrupt, if this process has found that.
    pub(crate) fn corruption(&self) -> Option<String> {
        self.0
            .machine
            .corruption()
            .or_else(|| self.0.halt.borrow().cause.clone())
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.0.is_halted()
    }

    /// Returns whether the state has halted with every acknowledged command.
    pub(crate) fn is_read_only(&self) -> bool {
        self.0.halt.borrow().is_readable
    }

    /// Returns the index after the last skipped entry. The reply to an earlier entry may be a placeholder.
    pub(crate) fn skipped_to(&self) -> u64 {
        self.0.halt.borrow().skipped_to
    }

    /// Waits until the state has all acknowledged commands up to `index`.
    pub(crate) async fn wait_readable(&self, index: u64) {
        self.wait_applied_or(index, |halt| halt.is_readable).await;
    }

    /// Waits until the entry at `index` is applied or skipped.
    pub(crate) async fn wait_passed(&self, index: u64) {
        self.wait_applied_or(index, |halt| halt.skipped_to > index)
            .await;
    }

    async fn wait_applied_or(&self, index: u64, condition: impl FnMut(&Halt) -> bool) {
        let halted = async { drop(self.0.halt.subscribe().wait_for(condition).await) };
        tokio::select! {
            biased;
            () = self.wait_applied(index) => {}
            () = halted => {}
        }
    }
}
