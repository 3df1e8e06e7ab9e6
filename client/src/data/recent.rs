//! Keeps recently read ranges of blocks in memory, for readers without a page cache (docs/design/caching.md).
//!
//! The bytes at an address never change, so an entry needs no invalidation. A read is as fresh as its extent map.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::cache::PageKey;

/// Size limit of each of the two generations.
const GENERATION_BYTES: usize = 16 << 20;
/// The memory of an entry without its content.
const ENTRY_BYTES: usize = 192;
/// A longer range is kept only if its whole file is small. A stream would otherwise displace all hot ranges.
const MAX_RANGE_BYTES: u64 = 128 << 10;
const MAX_FILE_BYTES: u64 = 8 << 20;

/// The content of ranges, after decryption. Only a read of exactly the same range finds an entry.
#[derive(Default)]
pub(super) struct RecentReads(Mutex<Generations>);

/// A range is dropped if it is not used while a whole generation fills.
#[derive(Default)]
struct Generations {
    young: HashMap<PageKey, Bytes>,
    young_bytes: usize,
    old: HashMap<PageKey, Bytes>,
}

impl std::fmt::Debug for RecentReads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecentReads").finish_non_exhaustive()
    }
}

impl RecentReads {
    /// Whether a range of `length` bytes is worth keeping.
    pub(super) fn admits(length: u64, file_size: u64) -> bool {
        length <= MAX_RANGE_BYTES || file_size <= MAX_FILE_BYTES
    }

    pub(super) fn get(&self, key: PageKey) -> Option<Bytes> {
        let mut generations = self.0.lock();
        if let Some(content) = generations.young.get(&key) {
            return Some(content.clone());
        }
        let content = generations.old.remove(&key)?;
        generations.insert(key, content.clone());
        Some(content)
    }

    /// Copies the content, because a slice would keep a whole receive buffer in memory.
    pub(super) fn put(&self, key: PageKey, content: &[Bytes]) {
        let content = content.concat().into();
        self.0.lock().insert(key, content);
    }
}

impl Generations {
    fn insert(&mut self, key: PageKey, content: Bytes) {
        let bytes = ENTRY_BYTES + content.len();
        if self.young_bytes + bytes > GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(key, content);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_range_outlasts_any_number_of_cold_ones() {
        let (recent, key) = (RecentReads::default(), |n| PageKey([1, 1, n, 1, 1]));
        let content = [Bytes::from(vec![7; 1 << 20])];
        for n in 0..40 {
            recent.put(key(n), &content);
            assert_eq!(recent.get(key(0)).as_ref(), content.first());
        }
        assert_eq!(recent.get(key(1)), None);
        let generations = recent.0.lock();
        assert!(generations.young.len() + generations.old.len() <= 32);
    }
}
