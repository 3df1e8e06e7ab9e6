//! Checks that a log and a state machine belong together.
//!
//! Entries are acknowledged once they are in the log, long before the state is durable. A state without a log (its disk
//! may not be mounted) must not be mistaken for a new group: acknowledged writes would be lost silently, and ids would
//! be reused. A new group therefore writes `raft-meta` first, then marks its state, and only then initializes. A marked
//! state without `raft-meta` means that the log was lost.

use std::path::Path;

use super::damage::Damage;
use crate::apply::Adapter;
use crate::error::io_error;
use crate::log::LogStore;
use crate::types::MemberId;
use crate::{RaftError, Result};

pub(super) struct LogAndState<'a> {
    pub(super) log: &'a LogStore,
    pub(super) adapter: &'a Adapter,
}

impl LogAndState<'_> {
    /// Fails if the log has lost entries. In a group of several members, the log may legitimately be behind the state:
    /// the process can exit between installing a snapshot and purging the log.
    pub(super) fn check(&self, dir: &Path, me: MemberId, sole_voter: bool) -> Result<()> {
        let applied = self.adapter.position().applied;
        if self.adapter.is_halted() && (sole_voter || applied < self.log.purged()) {
            return Err(RaftError::StateCorrupt(
                self.adapter.corruption().unwrap_or_default(),
            ));
        }
        let last = self.log.last();
        let gone = self.adapter.has_mark() && !self.log.existed();
        let short = sole_voter && last < applied;
        // A member that voted for itself had at least the membership entry in its log.
        let emptied =
            last.is_none() && self.log.vote().is_some_and(|v| v.leader_id.voted_for == me);
        if !gone && !short && !emptied {
            return self.check_state(dir, sole_voter);
        }
        Err(RaftError::LogLost {
            dir: dir.to_path_buf(),
            last: last.map(|id| id.index()),
            applied: applied.map(|id| id.index()),
        })
    }

    /// Fails if this replica needs a copy of another, and so cannot become the only one.
    pub(super) fn check_recoverable(&self, dir: &Path, damage: &Damage) -> Result<()> {
        if self.adapter.is_halted() || damage.diverged.is_set() {
            let differs = || "it differed from the other members".to_owned();
            return Err(RaftError::StateCorrupt(
                self.adapter.corruption().unwrap_or_else(differs),
            ));
        }
        self.check_state(dir, true)
    }

    /// Fails if the state needs purged entries and there is no other member to send a snapshot.
    fn check_state(&self, dir: &Path, sole_voter: bool) -> Result<()> {
        let (applied, purged) = (self.adapter.position().applied, self.log.purged());
        match purged {
            Some(purged) if sole_voter && applied < Some(purged) => Err(RaftError::StateLost {
                dir: dir.to_path_buf(),
                purged: purged.index(),
                applied: applied.map(|id| id.index()),
            }),
            _ => Ok(()),
        }
    }

    /// Durably creates the log and marks the state. Idempotent.
    pub(super) async fn mark(&self, dir: &Path) -> Result<()> {
        if self.adapter.has_mark() {
            return Ok(());
        }
        let failed = |cause| io_error("create the log", dir)(cause);
        self.log.begin().await.map_err(failed)?;
        let marked = self.adapter.mark().await;
        marked.map_err(|cause| RaftError::Fatal(format!("cannot initialize the state: {cause}")))
    }
}
