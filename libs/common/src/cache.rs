//! A small cache with a limit in bytes.

use std::collections::HashMap;
use std::hash::Hash;

use parking_lot::Mutex;

/// The bytes that an entry counts for beyond its weight.
const ENTRY_BYTES: usize = 256;

/// Keeps the recently used entries. When these fill half the capacity, all others are evicted.
#[derive(Debug)]
pub struct Cache<K, V> {
    capacity: usize,
    generations: Mutex<Generations<K, V>>,
}

#[derive(Debug)]
struct Generations<K, V> {
    young: HashMap<K, (V, usize)>,
    young_bytes: usize,
    old: HashMap<K, (V, usize)>,
}

impl<K: Hash + Eq, V: Clone> Generations<K, V> {
    fn insert(&mut self, key: K, (value, weight): (V, usize), capacity: usize) {
        self.old.remove(&key);
        if let Some((_, replaced)) = self.young.remove(&key) {
            self.young_bytes -= replaced + ENTRY_BYTES;
        }
        if self.young_bytes + weight + ENTRY_BYTES > capacity / 2 {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
        self.young_bytes += weight + ENTRY_BYTES;
        self.young.insert(key, (value, weight));
    }
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    /// `capacity` is in bytes. No entry should weigh more than half of it.
    pub fn new(capacity: usize) -> Self {
        let generations = Mutex::new(Generations {
            young: HashMap::new(),
            young_bytes: 0,
            old: HashMap::new(),
        });
        Self {
            capacity,
            generations,
        }
    }

    /// Returns an entry, and marks it as used.
    pub fn get(&self, key: &K) -> Option<V> {
        let mut generations = self.generations.lock();
        if let Some((key, entry)) = generations.old.remove_entry(key) {
            generations.insert(key, entry, self.capacity);
        }
        generations.young.get(key).map(|(value, _)| value.clone())
    }

    /// Adds or replaces an entry of `weight` bytes.
    pub fn insert(&self, key: K, value: V, weight: usize) {
        self.generations
            .lock()
            .insert(key, (value, weight), self.capacity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_keeps_the_entries_in_use() {
        let cache = Cache::new(100_000);
        for key in 0..100 {
            cache.insert(key, key, 10_000);
            assert_eq!(cache.get(&0), Some(0));
        }
        assert!((1..90).all(|key| cache.get(&key).is_none()));
        assert_eq!(cache.get(&99), Some(99));
    }
}
