//! A map by object id whose entries expire.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

/// Entries live for a fixed time. Memory is proportional to the peak number of live entries.
pub(super) struct Expiring<V> {
    lifetime: Duration,
    entries: Mutex<HashMap<u64, (V, Duration)>>,
}

impl<V: Copy + PartialEq> Expiring<V> {
    pub(super) fn new(lifetime: Duration) -> Self {
        Self {
            lifetime,
            entries: Mutex::default(),
        }
    }

    /// The value and its time of expiry.
    pub(super) fn get(&self, id: u64, now: Duration) -> Option<(V, Duration)> {
        let entry = self.entries.lock().get(&id).copied();
        entry.filter(|(_, until)| now < *until)
    }

    pub(super) fn insert(&self, id: u64, value: V, now: Duration) {
        let mut entries = self.entries.lock();
        if entries.len() == entries.capacity() {
            entries.retain(|_, (_, until)| now < *until);
            // Amortises the sweep.
            let live = entries.len();
            entries.reserve(live);
        }
        entries.insert(id, (value, now + self.lifetime));
    }

    /// Removes the entry if it has this value.
    pub(super) fn remove(&self, id: u64, value: V) {
        let mut entries = self.entries.lock();
        if entries.get(&id).is_some_and(|(found, _)| *found == value) {
            entries.remove(&id);
        }
    }
}
