//! Finds proof that two logs cannot belong to one run of Raft. Each member checks the other's summary against its own
//! log. A purged entry proves nothing.

use std::io;

use openraft::{EntryPayload, RaftLogReader};
use ozone_common::checksum::crc32c;
use prost::Message;

use crate::log::LogStore;
use crate::types::{Entry, LogId, Proposal};
use crate::wire::{self, EntryDigest, LogSummary};

/// A summary has the digests of so many entries. The very last may be blank, and thus equal in two histories.
const DIGESTS: u64 = 4;
/// A digest covers so many bytes at each end of a command.
const DIGEST_BYTES: usize = 4096;

fn digest(entry: &Entry) -> u32 {
    match &entry.payload {
        EntryPayload::Normal(Proposal::Command(data)) if data.len() > 2 * DIGEST_BYTES => {
            crc32c(&[&data[..DIGEST_BYTES], &data[data.len() - DIGEST_BYTES..]].concat())
        }
        _ => crc32c(&wire::write_entry(entry).encode_to_vec()),
    }
}

/// This member's log, and the newest entry that it knows to be committed.
pub(super) struct OwnLog {
    pub(super) log: LogStore,
    pub(super) committed: Option<LogId>,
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
        Ok(None)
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

    use openraft::storage::{IOFlushed, RaftLogStorage};
    use openraft::type_config::TypeConfigExt;
    use ozone_common::disk::RealDisk;

    use super::*;
    use crate::log::{Flushers, LogOptions};
    use crate::types::{Types, Vote, log_id};

    /// A member's term, its entries as a term and a letter each, and how many of them it knows to be committed.
    type Member = (u64, &'static str, usize);

    async fn conflicts(a: Member, b: Member) -> bool {
        let (dir, flushers) = (tempfile::tempdir().unwrap(), Flushers::default());
        let open = async |name: &str, (term, entries, committed): Member| {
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
            log.save_vote(&Vote::new(term, 1.into())).await.unwrap();
            let (done, flushed) = Types::oneshot();
            log.append(entries, IOFlushed::signal(done)).await.unwrap();
            flushed.await.unwrap().unwrap();
            OwnLog { log, committed }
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
