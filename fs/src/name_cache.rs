//! The name cache of a directory: positive and negative entries that are covered by leases.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;

use crate::leases::{Leases, RequestEpoch};

/// A directory's cache is cleared when it reaches this size.
const MAX_NAMES: usize = 100_000;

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

/// Bounds on the lifetime of a directory's entries in the kernel's cache, in monotonic time.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Validity {
    /// When the kernel last received a cacheable entry.
    pub(crate) given: Duration,
    /// When all have expired.
    pub(crate) until: Duration,
}

impl Validity {
    /// Covers the names of `other` too.
    pub(crate) fn extend(&mut self, other: Self) {
        self.given = self.given.max(other.given);
        self.until = self.until.max(other.until);
    }
}

#[derive(Debug, Default)]
pub(crate) struct NameCache {
    /// Inode number by name; 0 for a negative entry.
    entries: HashMap<Bytes, u64>,
    /// Whether the cache holds all names of the directory.
    complete: bool,
    /// The lease generation that covers the entries.
    generation: u64,
    /// Epoch of the last removal or invalidation. Replies to earlier requests are not cached.
    invalidated_at: u64,
    /// Epoch of the last name that this mount added: older replies prove no absence.
    added: u64,
    pub(crate) validity: Validity,
    /// Until this time the kernel may not cache the directory's names.
    pub(crate) contended_until: Duration,
}

impl NameCache {
    pub(crate) fn find(&self, name: &[u8], leases: &Leases) -> CachedName {
        if !leases.is_valid(self.generation) {
            return CachedName::Unknown;
        }
        match self.entries.get(name) {
            Some(0) => CachedName::Absent,
            Some(id) => CachedName::Inode(*id),
            None if self.complete => CachedName::Absent,
            None => CachedName::Unknown,
        }
    }

    /// Caches the directory as empty and complete, after this mount has created it.
    pub(crate) fn init_empty(&mut self, issued: RequestEpoch) {
        if self.invalidated_at <= issued.epoch {
            self.reset(issued.generation);
            self.complete = true;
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
        self.entries.remove(name);
        self.complete = false;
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
        self.complete = false;
        self.generation = generation;
    }

    /// Records that this mount removed `name` in `epoch`. A complete cache stays complete.
    pub(crate) fn remove(&mut self, name: &[u8], epoch: u64) {
        self.entries.remove(name);
        self.invalidated_at = epoch;
    }

    /// Invalidates `name` as of `epoch`.
    pub(crate) fn invalidate(&mut self, name: &[u8], epoch: u64) {
        self.remove(name, epoch);
        self.complete = false;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ozone_common::clock::ManualClock;

    use super::*;

    fn leases() -> (Arc<ManualClock>, Leases) {
        let clock = Arc::new(ManualClock::new(0));
        let leases = Leases::new(clock.clone());
        leases.renewed(Duration::from_secs(3600));
        (clock, leases)
    }

    #[test]
    fn a_new_directory_is_cached_as_complete() {
        let (_, leases) = leases();
        let mut names = NameCache::default();
        assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
        names.init_empty(leases.request_epoch());
        assert_eq!(names.find(b"a", &leases), CachedName::Absent);
        assert!(names.insert(b"a", 7, leases.request_epoch()));
        assert_eq!(names.find(b"a", &leases), CachedName::Inode(7));
        names.remove(b"a", leases.next_epoch());
        assert_eq!(names.find(b"a", &leases), CachedName::Absent);
    }

    #[test]
    fn an_invalidation_evicts_the_name_and_ends_completeness() {
        let (_, leases) = leases();
        let mut names = NameCache::default();
        names.init_empty(leases.request_epoch());
        names.insert(b"a", 7, leases.request_epoch());
        names.insert(b"b", 8, leases.request_epoch());
        names.invalidate(b"a", leases.next_epoch());
        assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
        assert_eq!(names.find(b"c", &leases), CachedName::Unknown);
        assert_eq!(names.find(b"b", &leases), CachedName::Inode(8));
    }

    #[test]
    fn a_reply_older_than_an_invalidation_is_not_cached() {
        let (_, leases) = leases();
        let mut names = NameCache::default();
        names.init_empty(leases.request_epoch());
        let issued = leases.request_epoch();
        names.invalidate(b"a", leases.next_epoch());
        assert!(!names.insert(b"a", 7, issued));
        assert!(!names.insert_negative(b"b", issued));
        assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
    }

    #[test]
    fn an_uncacheable_reply_evicts_the_negative_entry() {
        let (_, leases) = leases();
        let mut names = NameCache::default();
        assert!(names.insert_negative(b"a", leases.request_epoch()));
        let issued = leases.request_epoch();
        names.invalidate(b"b", leases.next_epoch());
        assert!(!names.insert(b"a", 7, issued));
        assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
    }

    #[test]
    fn a_late_reply_does_not_hide_a_name_that_this_mount_added() {
        let (_, leases) = leases();
        let mut names = NameCache::default();
        let issued = leases.request_epoch();
        names.added(leases.next_epoch());
        assert!(names.insert(b"a", 7, issued) && !names.insert_negative(b"a", issued));
        assert_eq!(names.find(b"a", &leases), CachedName::Inode(7));
    }

    #[test]
    fn lease_expiry_or_reset_invalidates_all_names() {
        let (clock, leases) = leases();
        let mut names = NameCache::default();
        names.init_empty(leases.request_epoch());
        names.insert(b"a", 7, leases.request_epoch());
        let issued = leases.request_epoch();
        leases.invalidate_all();
        assert_eq!(names.find(b"a", &leases), CachedName::Unknown);
        assert!(names.insert(b"b", 8, leases.request_epoch()));
        assert_eq!(names.find(b"b", &leases), CachedName::Inode(8));
        assert!(!names.insert(b"a", 7, issued));
        clock.advance(Duration::from_secs(3600));
        assert_eq!(names.find(b"b", &leases), CachedName::Unknown);
    }
}
