//! Finds proof that two logs cannot belong to one run of Raft. Each member checks the other's summary against its own
//! log. Of the purged entries, only the [`Milestones`] are left.

use std::io;

use openraft::RaftLogReader;

use crate::apply::{Milestone, Milestones, Position, digest};
use crate::log::LogStore;
use crate::types::{Entry, LogId};
use crate::wire::{self, EntryDigest, LogSummary};

/// A summary has the digests of so many entries. The very last may be blank, and thus equal in two histories.
const DIGESTS: u64 = 4;

/// This member's log, and the newest entry that it knows to be committed.
pub(super) struct OwnLog {
    pub(super) log: LogStore,
    pub(super) committed: Option<LogId>,
    pub(super) state: Position,
}

impl OwnLog {
    pub(super) async fn summary(&self) -> io::Result<LogSummary> {
        let last = self.log.last();
        let end = last.map_or(0, |id| id.index() + 1);
        let mut reader = self.log.clone();
        let newest = reader
            .try_get_log_entries(end.saturating_sub(DIGESTS)..end)
            .await?;
        let describe = |entry: &Entry| EntryDigest {
            log_id: Some(wire::write_log_id(&entry.log_id)),
            crc32c: digest(entry),
        };
        Ok(LogSummary {
            // Read last: the commit happened no later than in this term.
            term: self.log.vote().map_or(0, |vote| vote.leader_id.term),
            is_empty: last.is_none(),
            committed: self.committed.as_ref().map(wire::write_log_id),
            newest: newest.iter().map(describe).collect(),
            milestones: self.state.milestones.to_wire(),
        })
    }

    /// Returns the index of an entry at which the other log conflicts with this one.
    pub(super) async fn conflict(&self, other: &LogSummary) -> io::Result<Option<u64>> {
        if let Some(theirs) = other.committed.map(wire::read_log_id)
            && self.contradicts(theirs, other.term).await?
        {
            return Ok(Some(theirs.index()));
        }
        // Log Matching: entries with one id are equal.
        for theirs in &other.newest {
            if let Some(id) = theirs.log_id.map(wire::read_log_id)
                && let Some(own) = self.entry(id).await?
                && digest(&own) != theirs.crc32c
            {
                return Ok(Some(id.index()));
            }
        }
        for theirs in Milestones::from_wire(&other.milestones).iter() {
            if self.rules_out(theirs, other.term).await? {
                return Ok(Some(theirs.id.index()));
            }
        }
        Ok(None)
    }

    /// Returns whether `theirs`, which was applied in `term` or earlier, belongs to another history.
    async fn rules_out(&self, theirs: Milestone, term: u64) -> io::Result<bool> {
        let (index, own) = (theirs.id.index(), &self.state.milestones);
        if index < self.state.next() {
            return Ok(own.term_at(index).is_some() && own.iter().all(|it| it != theirs));
        }
        // After a crash, the log is ahead of the state.
        match self.entry(theirs.id).await? {
            Some(entry) => Ok(Milestone::of(&entry) != theirs),
            None => self.contradicts(theirs.id, term).await,
        }
    }

    /// Returns whether this log rules out that `theirs` was committed in `term` or earlier.
    async fn contradicts(&self, theirs: LogId, term: u64) -> io::Result<bool> {
        // Committed entries form one sequence, in which terms never fall.
        let is_out_of_order = |own: LogId| own.cmp(&theirs) != own.index().cmp(&theirs.index());
        if self
            .committed
            .into_iter()
            .chain(self.log.purged())
            .any(is_out_of_order)
        {
            return Ok(true);
        }
        if theirs.index() < self.state.next()
            && let Some(own) = self.state.milestones.term_at(theirs.index())
        {
            return Ok(own != theirs.committed_leader_id().term);
        }
        // After a checkpoint was installed, the log may still hold entries that were never committed.
        let has_later_commit = match self.committed {
            Some(own) if own >= theirs => self.entry(own).await?.is_some(),
            _ => false,
        };
        // Leader Completeness: the leaders from the term of the commit on have the entry.
        let has_later_entry =
            theirs.committed_leader_id().term == term && self.log.last() >= Some(theirs);
        Ok((has_later_commit || has_later_entry)
            && self.entry(theirs).await?.is_none()
            && self.log.purged() < Some(theirs))
    }

    pub(super) async fn entry(&self, id: LogId) -> io::Result<Option<Entry>> {
        let mut reader = self.log.clone();
        let mut found = reader
            .try_get_log_entries(id.index()..id.index().saturating_add(1))
            .await?;
        Ok(found.pop().filter(|entry| entry.log_id == id))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::EntryPayload;
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use openraft::type_config::TypeConfigExt;
    use ozone_disk::RealDisk;

    use super::*;
    use crate::log::{Flushers, LogOptions};
    use crate::types::{Proposal, Types, Vote, log_id};

    /// A member's term, its entries as a term and a letter each, and how many of them it knows to be committed.
    type Member = (u64, &'static str, usize);

    async fn conflicts(a: Member, b: Member) -> bool {
        conflicts_after_purge((a, 0), (b, 0)).await
    }

    /// Each member has applied and purged so many entries.
    async fn conflicts_after_purge(a: (Member, usize), b: (Member, usize)) -> bool {
        let (dir, flushers) = (tempfile::tempdir().unwrap(), Flushers::default());
        let open = async |name: &str, ((term, entries, committed), purged): (Member, usize)| {
            let options = LogOptions {
                disk: Arc::new(RealDisk),
                segment_bytes: 64 << 10,
                cache_bytes: 0,
            };
            let mut log = LogStore::open(&dir.path().join(name), options, &flushers).unwrap();
            let entry = |(text, index): (&'static str, u64)| Entry {
                log_id: log_id(text[..1].parse().unwrap(), index),
                payload: EntryPayload::Normal(Proposal::Command(text.into())),
            };
            let entries: Vec<_> = entries.split(' ').zip(0..).map(entry).collect();
            let committed = entries[..committed].last().map(|entry| entry.log_id);
            let mut state = Position::default();
            for entry in &entries[..purged] {
                state
                    .milestones
                    .observe(state.applied.replace(entry.log_id), entry);
            }
            log.save_vote(&Vote::new(term, 1.into())).await.unwrap();
            let (done, flushed) = Types::oneshot();
            log.append(entries, IOFlushed::signal(done)).await.unwrap();
            flushed.await.unwrap().unwrap();
            if let Some(applied) = state.applied {
                log.purge(applied).await.unwrap();
            }
            OwnLog {
                log,
                committed,
                state,
            }
        };
        let (a, b) = (open("a", a).await, open("b", b).await);
        let by_a = a.conflict(&b.summary().await.unwrap()).await.unwrap();
        let by_b = b.conflict(&a.summary().await.unwrap()).await.unwrap();
        by_a.or(by_b).is_some()
    }

    #[tokio::test]
    async fn logs_that_raft_can_produce_do_not_conflict() {
        for (a, b) in [
            ((1, "1a", 1), (2, "1a 1b 2c", 3)),
            // A deposed leader with uncommitted entries.
            ((1, "1a 1b 1c 1d", 1), (2, "1a 2x", 2)),
            // Term 4 has committed an entry of term 2, which the leader of term 3 lacks.
            ((4, "1a 2b", 2), (3, "1a 3x", 1)),
        ] {
            assert!(!conflicts(a, b).await, "{a:?} {b:?}");
        }
    }

    #[tokio::test]
    async fn a_purged_log_tells_another_history_from_a_lagging_member() {
        let leader = ((4, "1a 1b 1c 2a 2b 2c 2d 4a 4b 4c", 10), 10);
        for (member, differs) in [
            ((1, "1a 1b", 2), false),
            ((1, "1a 1b 1c 1x 1y", 3), false),
            ((2, "1a 1b 1c 2a", 4), false),
            ((3, "1a 1b 1c 2a 2b 3a 3b", 5), false),
            ((1, "1a 1b 1c 1x", 4), true),
            ((2, "1a 1b 1c 2a 2x 2c", 6), true),
            ((2, "1a 1b 1c 1x 1y 2a", 6), true),
            ((3, "1a 1b 1c 2a 2b 3a", 6), true),
        ] {
            for purged in [0, member.2] {
                let found = conflicts_after_purge(leader, (member, purged)).await;
                assert_eq!(found, differs, "{member:?} {purged}");
            }
        }
    }

    #[tokio::test]
    async fn two_histories_conflict() {
        for (a, b) in [
            ((2, "1a 2b 2c", 0), (2, "1a 2x", 0)),
            ((5, "1a 1b 1c", 3), (5, "1a 2x", 2)),
            ((5, "1a 1b", 2), (5, "1a 2x 2y", 3)),
            ((2, "1a 2b 2c", 3), (3, "1a 3x", 0)),
        ] {
            assert!(conflicts(a, b).await, "{a:?} {b:?}");
        }
    }
}
