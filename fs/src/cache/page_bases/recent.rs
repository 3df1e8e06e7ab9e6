//! A map that keeps only its most recently changed entries.

use std::collections::BTreeMap;

/// An inode number, and a position in that file.
pub(super) type Key = (u64, u64);

pub(super) struct Recent<V> {
    capacity: usize,
    /// Each value has its key in `order`.
    entries: BTreeMap<Key, (u64, Box<V>)>,
    order: BTreeMap<u64, Key>,
    changes: u64,
}

impl<V> Recent<V> {
    /// Returns a map that takes up to about `bytes` of memory.
    pub(super) fn new(bytes: usize) -> Self {
        const INDEX_BYTES: usize = 112;
        Self {
            capacity: bytes / (size_of::<V>() + INDEX_BYTES),
            entries: BTreeMap::new(),
            order: BTreeMap::new(),
            changes: 0,
        }
    }

    pub(super) fn get(&self, key: Key) -> Option<&V> {
        self.entries.get(&key).map(|(_, value)| &**value)
    }

    pub(super) fn take(&mut self, key: Key) -> Option<Box<V>> {
        let (change, value) = self.entries.remove(&key)?;
        self.order.remove(&change);
        Some(value)
    }

    /// Evicts the oldest entry if the map is full.
    pub(super) fn insert(&mut self, key: Key, value: Box<V>) {
        self.changes += 1;
        self.order.insert(self.changes, key);
        if let Some((change, _)) = self.entries.insert(key, (self.changes, value)) {
            self.order.remove(&change);
        }
        if self.entries.len() > self.capacity
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.entries.remove(&oldest);
        }
    }

    pub(super) fn remove_file(&mut self, ino: u64) {
        while let Some((&key, _)) = self.entries.range((ino, 0)..=(ino, u64::MAX)).next() {
            self.take(key);
        }
    }
}
