//! The name cache of a directory: positive and negative entries that are covered by leases.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::escape::KeyPart;

use crate::cache::leases::{Leases, RequestEpoch};

/// A directory's cache is cleared when it reaches this size.
const MAX_NAMES: usize = 100_000;
/// Negative entries that a search for the following files passes.
const MAX_SKIPPED: usize = 64;

/// The result of a cache lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CachedName {
    /// The name refers to this inode number.
    Inode(u64),
    /// The name does not exist.
    Absent,
    /// A cache miss.
    Unknown,
}

/// The range in which the cache holds every name of the directory.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
enum Coverage {
    #[default]
    None,
    /// From the start up to this name, as far as a listing has come.
    Through(Bytes),
    All,
}

impl Coverage {
    fn includes(&self, name: &[u8]) -> bool {
        match self {
            Self::None => false,
            Self::Through(last) => name <= &last[..],
            Self::All => true,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct NameCache {
    /// Inode number by name; 0 for a negative entry.
    entries: BTreeMap<Bytes, u64>,
    coverage: Coverage,
    /// Number of pages of listings that were cached.
    pages: u64,
    /// Number of queued changes by name. The OM's replies about these names are out of date.
    queued: HashMap<Bytes, u32>,
    /// The lease generation that covers the entries.
    generation: u64,
    /// Epoch of the last removal or invalidation. Replies to earlier requests are not cached.
    invalidated_at: u64,
    /// Epoch of the last name that this mount added: older replies prove no absence.
    added: u64,
    /// Number of files that were looked up at the OM.
    misses: u32,
    /// When the entries that the kernel has received expire, in monotonic time.
    pub(crate) valid_until: Duration,
    /// Until this time, the kernel may have valid entries that are not among the `entries`.
    untracked_until: Duration,
    /// Number of rounds of notices since the last use.
    unused_notices: Cell<u8>,
    /// Until this time the kernel may not cache the directory's names.
    pub(crate) contended_until: Duration,
}

impl NameCache {
    pub(crate) fn find(&self, name: &[u8], leases: &Leases) -> CachedName {
        self.note_use();
        if !leases.is_valid(self.generation) {
            return CachedName::Unknown;
        }
        match self.entries.get(name) {
            Some(0) => CachedName::Absent,
            Some(id) => CachedName::Inode(*id),
            None if self.coverage.includes(name) => CachedName::Absent,
            None => CachedName::Unknown,
        }
    }

    /// Returns up to `limit` entries after the name `after`, and whether more follow. Returns `None` unless the cache
    /// holds all names.
    pub(crate) fn list(
        &self,
        after: &[u8],
        limit: usize,
        leases: &Leases,
    ) -> Option<(Vec<(Bytes, u64)>, bool)> {
        self.note_use();
        if self.coverage != Coverage::All || !leases.is_valid(self.generation) {
            return None;
        }
        let rest = self
            .entries
            .range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        let mut rest = rest.filter(|(_, id)| **id != 0);
        let page = rest
            .by_ref()
            .take(limit)
            .map(|(name, id)| (name.clone(), *id));
        Some((page.collect(), rest.next().is_some()))
    }

    /// Returns the inode numbers of up to `limit` entries after the name `after`. They may be incomplete or stale.
    pub(crate) fn following(&self, after: &[u8], limit: usize) -> Vec<u64> {
        let rest = self
            .entries
            .range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        let ids = rest.take(limit + MAX_SKIPPED).map(|(_, id)| *id);
        ids.filter(|id| *id != 0).take(limit).collect()
    }

    /// Returns the cached name that has `count` others between it and `name`, or else the start of the directory.
    pub(crate) fn preceding(&self, name: &[u8], count: usize) -> Bytes {
        let mut earlier = self
            .entries
            .range::<[u8], _>((Bound::Unbounded, Bound::Excluded(name)));
        let found = earlier.nth_back(count);
        found.map(|(name, _)| name.clone()).unwrap_or_default()
    }

    /// Counts a file that was looked up at the OM. Returns their number and the name after which a listing would
    /// continue, unless the cache is complete or full.
    pub(crate) fn count_miss(&mut self) -> Option<(u32, Bytes)> {
        self.misses = self.misses.wrapping_add(1);
        let after = match &self.coverage {
            Coverage::None => Bytes::new(),
            Coverage::Through(last) => last.clone(),
            Coverage::All => return None,
        };
        (self.entries.len() < MAX_NAMES).then_some((self.misses, after))
    }

    /// Records that a program uses the directory.
    pub(crate) fn note_use(&self) {
        self.unused_notices.set(0);
    }

    /// Records that the kernel's present entries may differ from those in this cache.
    pub(crate) fn lose_track(&mut self) {
        self.untracked_until = self.valid_until;
    }

    /// Returns the names and inode numbers of a listed directory of at most `limit` entries, if they include all that are
    /// valid in the kernel at `now`.
    pub(crate) fn kernel_entries(&self, now: Duration, limit: usize) -> Option<Vec<(Bytes, u64)>> {
        let is_known = self.untracked_until <= now && self.pages > 0 && self.len() <= limit;
        let present = self.entries.iter().filter(|(_, id)| **id != 0);
        is_known.then(|| present.map(|(name, id)| (name.clone(), *id)).collect())
    }

    /// Counts a round of notices of other clients' changes. Returns their number since the last use.
    pub(crate) fn count_notice(&mut self) -> u8 {
        let count = self.unused_notices.get_mut();
        *count = count.saturating_add(1);
        *count
    }

    /// Returns the inode numbers of the entries. They may be incomplete or stale.
    pub(crate) fn inodes(&self) -> Vec<u64> {
        self.entries
            .values()
            .copied()
            .filter(|id| *id != 0)
            .collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the directory is known to have no entries.
    pub(crate) fn is_empty_directory(&self, leases: &Leases) -> bool {
        self.list(b"", 0, leases).is_some_and(|(_, more)| !more)
    }

    /// Caches a leased page of a listing: all entries after the name `after`, or with `more` the first of them. Returns
    /// false if the page may be stale, or the directory is too large.
    pub(crate) fn insert_page<'a>(
        &mut self,
        after: &[u8],
        page: impl Iterator<Item = (&'a [u8], u64)>,
        more: bool,
        issued: RequestEpoch,
    ) -> bool {
        if self.invalidated_at.max(self.added) > issued.epoch || self.generation > issued.generation
        {
            return false;
        }
        if self.generation < issued.generation {
            self.reset(issued.generation);
        }
        if self.entries.len() >= MAX_NAMES {
            return false;
        }
        self.pages += 1;
        self.note_use();
        let mut last = Bytes::new();
        for (name, id) in page {
            last = Bytes::copy_from_slice(name);
            self.entries.insert(last.clone(), id);
        }
        if after.is_empty() || self.coverage.includes(after) {
            if !more {
                self.coverage = Coverage::All;
            } else if !self.coverage.includes(&last) {
                self.coverage = Coverage::Through(last);
            }
        }
        true
    }

    /// Applies a change that this mount queued in `epoch`: `name` refers to `id`, or for 0 is absent.
    pub(crate) fn set_queued(&mut self, name: &Bytes, id: u64, epoch: u64) {
        self.mark_queued(name);
        self.lose_track();
        self.invalidated_at = epoch;
        if self.entries.len() >= MAX_NAMES && !self.entries.contains_key(name) {
            self.reset(self.generation);
        }
        match id == 0 && self.coverage.includes(name) {
            true => self.entries.remove(name),
            false => self.entries.insert(name.clone(), id),
        };
    }

    /// Counts a queued change of `name`.
    pub(crate) fn mark_queued(&mut self, name: &Bytes) {
        *self.queued.entry(name.clone()).or_default() += 1;
    }

    /// Records the OM's reply to a queued change of `name`.
    pub(crate) fn complete_queued(&mut self, name: &[u8]) {
        match self.queued.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.queued.remove(name)),
        }
        if self.queued.is_empty() {
            self.queued.shrink_to_fit();
        }
    }

    pub(crate) fn is_queued(&self, name: &[u8]) -> bool {
        self.queued.contains_key(name)
    }

    /// Caches the directory as empty and complete, after this mount has created it.
    pub(crate) fn init_empty(&mut self, issued: RequestEpoch) {
        if self.invalidated_at <= issued.epoch {
            self.reset(issued.generation);
            self.coverage = Coverage::All;
        }
    }

    /// Caches a leased reply that `name` refers to `id`. Returns false if the reply may be stale.
    pub(crate) fn insert(&mut self, name: &[u8], id: u64, issued: RequestEpoch) -> bool {
        if self.invalidated_at > issued.epoch || self.generation > issued.generation {
            self.evict(name);
            return false;
        }
        if self.generation < issued.generation || self.entries.len() >= MAX_NAMES {
            self.reset(issued.generation);
        }
        self.entries.insert(Bytes::copy_from_slice(name), id);
        true
    }

    /// Evicts `name` after a reply that cannot be cached: the cached entry is even older.
    pub(crate) fn evict(&mut self, name: &[u8]) {
        if self.entries.remove(name).is_some() {
            self.lose_track();
        }
        self.coverage = Coverage::None;
    }

    /// Like [`insert`](Self::insert), for a name that does not exist.
    pub(crate) fn insert_negative(&mut self, name: &[u8], issued: RequestEpoch) -> bool {
        self.added <= issued.epoch && self.insert(name, 0, issued)
    }

    /// Records that this mount may have added a name in `epoch`.
    pub(crate) fn added(&mut self, epoch: u64) {
        self.added = epoch;
    }

    /// Invalidates all names as of `epoch`.
    pub(crate) fn invalidate_all(&mut self, epoch: u64) {
        self.reset(self.generation);
        self.invalidated_at = epoch;
    }

    fn reset(&mut self, generation: u64) {
        self.entries.clear();
        self.lose_track();
        self.coverage = Coverage::None;
        self.generation = generation;
    }

    pub(crate) fn pages(&self) -> u64 {
        self.pages
    }

    /// Records that this mount removed `name` in `epoch`. `pages` is [`Self::pages`] from before the request. A complete
    /// cache stays complete, unless it has got a page since: that may show a newer file of this name.
    pub(crate) fn remove(&mut self, name: &[u8], pages: u64, epoch: u64) {
        if pages != self.pages {
            self.coverage = Coverage::None;
        }
        self.entries.remove(name);
        self.revoke_unescaped(name);
        self.lose_track();
        self.invalidated_at = epoch;
    }

    /// Once its directory is gone, a shadowed object has two names: its escape, and its own. A change of one concerns both.
    fn revoke_unescaped(&mut self, name: &[u8]) {
        let part = KeyPart::of_entry(name);
        if part.is_shadowed {
            self.evict(part.text);
        }
    }

    /// Invalidates `name` as of `epoch`.
    pub(crate) fn invalidate(&mut self, name: &[u8], epoch: u64) {
        self.lose_track();
        self.revoke(name, epoch);
    }

    /// Like [`Self::invalidate`], for a caller that removes the name from the kernel too.
    pub(crate) fn revoke(&mut self, name: &[u8], epoch: u64) {
        self.entries.remove(name);
        self.revoke_unescaped(name);
        (self.coverage, self.invalidated_at) = (Coverage::None, epoch);
    }
}

#[cfg(test)]
mod tests;
