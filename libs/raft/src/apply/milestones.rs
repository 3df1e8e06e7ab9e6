//! The entries by which a state remembers its history after the log is purged.

use std::sync::Arc;

use openraft::EntryPayload;
use ozone_common::checksum::crc32c;
use prost::Message;

use crate::types::{Entry, LogId, Proposal};
use crate::wire::{self, EntryDigest};

/// Each write of the state includes all milestones.
const CAPACITY: usize = 64;
/// A digest covers so many bytes at each end of a command.
const DIGEST_BYTES: usize = 4096;

pub(crate) fn digest(entry: &Entry) -> u32 {
    match &entry.payload {
        EntryPayload::Normal(Proposal::Command(data)) if data.len() > 2 * DIGEST_BYTES => {
            crc32c(&[&data[..DIGEST_BYTES], &data[data.len() - DIGEST_BYTES..]].concat())
        }
        _ => crc32c(&wire::write_entry(entry).encode_to_vec()),
    }
}

fn term(id: LogId) -> u64 {
    id.committed_leader_id().term
}

/// An applied entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Milestone {
    pub(crate) id: LogId,
    /// 0 unless it is a command: two releases may encode a membership differently.
    digest: u32,
}

impl Milestone {
    pub(crate) fn of(entry: &Entry) -> Self {
        Self {
            id: entry.log_id,
            digest: if is_command(entry) { digest(entry) } else { 0 },
        }
    }
}

fn is_command(entry: &Entry) -> bool {
    matches!(entry.payload, EntryPayload::Normal(Proposal::Command(_)))
}

/// The first entry and the first command of each recent term, in log order and without gaps.
///
/// A leader never continues its term after a restart, so two histories part where one of them begins a term. If both
/// begin the same term there, the command tells them apart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Milestones(Arc<[Milestone]>);

impl Milestones {
    /// Adds `entry`, which follows `previous`, if it is a milestone.
    pub(crate) fn observe(&mut self, previous: Option<LogId>, entry: &Entry) {
        let current = term(entry.log_id);
        let of_term = self.0.iter().rev().take_while(|it| term(it.id) == current);
        if previous.map(term) != Some(current) || (is_command(entry) && of_term.count() == 1) {
            let kept = self.iter().skip(usize::from(self.0.len() >= CAPACITY));
            self.0 = kept.chain([Milestone::of(entry)]).collect();
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Milestone> {
        self.0.iter().copied()
    }

    /// Returns the term of the applied entry at `index`, or `None` if that precedes all milestones.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        let found = self.0.iter().rfind(|it| it.id.index() <= index);
        found.map(|it| term(it.id))
    }

    /// Returns whether the milestones up to `index` were dropped for newer ones.
    pub(crate) fn has_dropped(&self, index: u64) -> bool {
        self.0.len() >= CAPACITY && self.term_at(index).is_none()
    }

    pub(crate) fn to_wire(&self) -> Vec<EntryDigest> {
        let write = |it: Milestone| EntryDigest {
            log_id: Some(wire::write_log_id(&it.id)),
            crc32c: it.digest,
        };
        self.iter().map(write).collect()
    }

    pub(crate) fn from_wire(entries: &[EntryDigest]) -> Self {
        let read = |it: &EntryDigest| {
            Some(Milestone {
                id: wire::read_log_id(it.log_id?),
                digest: it.crc32c,
            })
        };
        Self(entries.iter().filter_map(read).collect())
    }
}
