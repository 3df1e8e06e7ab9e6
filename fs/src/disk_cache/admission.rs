//! Decides which pages may evict others (docs/design/data-path.md). This module does no I/O.
//!
//! A round ends when nearly all room of the cache has been used, by hits or by new pages. A full cache admits a page at its
//! second miss in one round: that page is then in more demand than some of the cached ones.
//!
//! For example, a job reads 80 GiB in each epoch through a cache of 60. The hits of each epoch end a round, so the other
//! 20 GiB evict nothing. When the job turns to other data, the hits stop, and its second epoch replaces the pages.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;

use crate::disk_cache::status::padded;

/// The cache remembers one miss for so many bytes of its capacity, and at least [`MIN_MISSES`].
const BYTES_PER_MISS: u64 = 64 << 10;
const MIN_MISSES: u64 = 1 << 16;
/// The number of declined pages that stay in memory.
const DECLINED_PAGES: usize = 64;

/// The admission policy of one cache. All sizes include the padding of pages.
#[derive(Default)]
pub(super) struct Admission {
    capacity: u64,
    /// Bytes that are admitted at their first miss.
    free: u64,
    /// The hashes and the size of the pages that this round has used.
    used: BTreeSet<u64>,
    used_bytes: u64,
    /// The hashes of the pages that this round has declined.
    missed: BTreeSet<u64>,
    /// Keys and pages, newest first. Without them, a scan in short reads would miss each page several times.
    declined: VecDeque<(Bytes, Bytes)>,
}

impl Admission {
    pub(super) fn new(capacity: u64, taken: u64) -> Self {
        Self {
            capacity,
            free: capacity.saturating_sub(taken),
            ..Self::default()
        }
    }

    /// Admits all pages until they have filled the cache once.
    pub(super) fn admit_all(&mut self) {
        self.free = self.capacity;
        self.declined.clear();
    }

    /// Returns a page that was declined a moment ago.
    pub(super) fn declined(&self, key: &[u8]) -> Option<Bytes> {
        let found = self.declined.iter().find(|(it, _)| it == key);
        found.map(|(_, page)| page.clone())
    }

    /// Records a miss, and returns whether the cache should store the page.
    pub(super) fn admit(&mut self, key: &Bytes, page: &Bytes) -> bool {
        if self.declined(key).is_some() {
            return false;
        }
        let (hash, room) = (hash(key), padded(page.len() as u64));
        if self.missed.remove(&hash) || room <= self.free {
            self.free = self.free.saturating_sub(room);
            self.record_use(key, page.len());
            return true;
        }
        if self.missed.len() as u64 >= (self.capacity / BYTES_PER_MISS).max(MIN_MISSES) {
            // The next hash is a random choice, so some misses of a data set of any size survive.
            let next = self.missed.range(hash..).next().or(self.missed.first());
            if let Some(&forgotten) = next {
                self.missed.remove(&forgotten);
            }
        }
        self.missed.insert(hash);
        self.declined.truncate(DECLINED_PAGES - 1);
        self.declined.push_front((key.clone(), page.clone()));
        false
    }

    /// Records the use of a cached page of `length` bytes.
    pub(super) fn record_use(&mut self, key: &[u8], length: usize) {
        if self.used.insert(hash(key)) {
            self.used_bytes += padded(length as u64);
        }
        if self.used_bytes >= self.capacity - self.capacity / 16 {
            self.used.clear();
            self.missed.clear();
            self.used_bytes = 0;
        }
    }
}

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const PAGES: usize = 400;

    /// A cache that evicts its oldest page.
    struct Cache(Admission, VecDeque<u32>);

    impl Cache {
        fn full() -> Self {
            let mut cache = Self(Admission::new(PAGES as u64 * padded(0), 0), VecDeque::new());
            cache.hits(0..PAGES as u32);
            cache
        }

        fn hits(&mut self, pages: Range<u32>) -> usize {
            let mut hits = 0;
            for page in pages {
                let key = Bytes::copy_from_slice(&page.to_be_bytes());
                if self.1.contains(&page) {
                    self.0.record_use(&key, 0);
                    hits += 1;
                } else if self.0.declined(&key).is_some() {
                    hits += 1;
                } else if self.0.admit(&key, &Bytes::new()) {
                    self.1.push_front(page);
                    self.1.truncate(PAGES);
                }
            }
            hits
        }
    }

    #[test]
    fn a_loop_over_more_than_the_capacity_keeps_its_pages() {
        let mut cache = Cache::full();
        for _ in 0..20 {
            assert_eq!(cache.hits(0..600), PAGES);
        }
    }

    #[test]
    fn a_scan_in_short_reads_evicts_nothing_and_takes_bounded_memory() {
        let mut cache = Cache::full();
        for page in 1000..70_000 {
            cache.hits(page..page + 2);
        }
        assert_eq!(cache.0.missed.len() as u64, MIN_MISSES);
        assert_eq!(cache.hits(0..400), PAGES);
    }

    #[test]
    fn a_new_working_set_of_any_size_replaces_the_old_one() {
        for (size, expected) in [(100, 100), (360, 360), (1000, 375)] {
            let mut cache = Cache::full();
            let hits = [(); 8].map(|()| cache.hits(1000..1000 + size));
            assert!(hits[4..].iter().all(|it| *it >= expected), "{hits:?}");
        }
    }

    #[test]
    fn a_scan_after_a_remount_evicts_nothing() {
        let mut cache = Cache::full();
        cache.0 = Admission::new(cache.0.capacity, cache.0.capacity);
        cache.hits(1000..2000);
        assert_eq!(cache.hits(0..400), PAGES);
    }

    #[test]
    fn a_warmup_needs_one_pass() {
        let mut cache = Cache::full();
        cache.hits(1000..1010);
        cache.0.admit_all();
        cache.hits(1000..1400);
        assert_eq!(cache.hits(1000..1400), PAGES);
    }
}
