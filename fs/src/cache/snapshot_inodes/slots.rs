//! The part of an inode number that identifies its snapshot.
//!
//! A snapshot keeps its slot, and thus its inode numbers, until all slots were given out. After that, a new snapshot
//! takes over the next slot that has no cached inode.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

/// Each inode of the snapshot holds a reference, which prevents the reuse of the number.
pub(super) struct Slot {
    pub(super) number: u64,
    /// How many snapshots had the number before.
    pub(super) generation: u32,
    /// The encoded entry of `.snapshot` that has last led here. File handles need it after the kernel has dropped it.
    pub(super) entry: Mutex<Vec<u8>>,
}

pub(super) struct Slots<K> {
    numbers: Range<u64>,
    /// In the order of their numbers, each with the key of its snapshot.
    slots: Vec<(K, Arc<Slot>)>,
    by_snapshot: HashMap<K, usize>,
    /// The position at which the search for a free slot begins.
    next: usize,
}

impl<K: Copy + Eq + Hash> Slots<K> {
    pub(super) fn new(numbers: Range<u64>) -> Self {
        Self {
            numbers,
            slots: Vec::new(),
            by_snapshot: HashMap::new(),
            next: 0,
        }
    }

    /// Returns the slot of a snapshot, or `None` if other snapshots use all slots.
    pub(super) fn of(&mut self, snapshot: K) -> Option<Arc<Slot>> {
        if let Some(at) = self.by_snapshot.get(&snapshot) {
            return Some(self.slots[*at].1.clone());
        }
        let at = self.upcoming().find(|at| !self.is_used(*at))?;
        let slot = Arc::new(Slot {
            number: self.numbers.start + at as u64,
            entry: Mutex::default(),
            generation: self
                .slots
                .get(at)
                .map_or(0, |(_, old)| old.generation.wrapping_add(1)),
        });
        if let Some(old) = self.slots.get_mut(at) {
            self.by_snapshot.remove(&old.0);
            *old = (snapshot, slot.clone());
        } else {
            self.slots.push((snapshot, slot.clone()));
        }
        self.by_snapshot.insert(snapshot, at);
        self.next = at + 1;
        Some(slot)
    }

    /// Returns the slot with this number, and its snapshot.
    pub(super) fn get(&self, number: u64) -> Option<(K, Arc<Slot>)> {
        self.slots
            .get(number.checked_sub(self.numbers.start)? as usize)
            .cloned()
    }

    /// Adds the slot with the next number, as an earlier server has given it out.
    pub(super) fn restore(&mut self, snapshot: K, generation: u32) -> Arc<Slot> {
        let at = self.slots.len();
        let slot = Arc::new(Slot {
            number: self.numbers.start + at as u64,
            entry: Mutex::default(),
            generation,
        });
        self.slots.push((snapshot, slot.clone()));
        self.by_snapshot.insert(snapshot, at);
        self.next = at + 1;
        slot
    }

    /// If over three quarters of the slots are in use, returns the numbers of the oldest ones, so that half remain.
    pub(super) fn excess(&self) -> HashSet<u64> {
        let used = || self.upcoming().filter(|at| self.is_used(*at));
        let limit = self.capacity() / 4 * 3;
        if self.slots.len() <= limit || used().count() <= limit {
            return HashSet::new();
        }
        let oldest = used().take(used().count().saturating_sub(self.capacity() / 2));
        oldest.map(|at| self.slots[at].1.number).collect()
    }

    fn capacity(&self) -> usize {
        (self.numbers.end - self.numbers.start) as usize
    }

    fn upcoming(&self) -> impl Iterator<Item = usize> + use<K> {
        (self.next..self.capacity()).chain(0..self.next)
    }

    fn is_used(&self, at: usize) -> bool {
        self.slots
            .get(at)
            .is_some_and(|(_, slot)| Arc::strong_count(slot) > 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_reused_only_without_inodes_and_with_a_new_generation() {
        let mut slots = Slots::new(2..10);
        let held = slots.of(1).unwrap();
        let mut seen = HashSet::new();
        for snapshot in 2..100 {
            let slot = slots.of(snapshot).unwrap();
            assert!((3..10).contains(&slot.number));
            assert!(seen.insert((slot.number, slot.generation)));
        }
        assert!(Arc::ptr_eq(&held, &slots.of(1).unwrap()));
        assert!(slots.excess().is_empty());
    }

    #[test]
    fn the_oldest_slots_are_evicted_before_none_is_left() {
        let mut slots = Slots::new(2..10);
        let mut held: Vec<_> = (1..8).map(|snapshot| slots.of(snapshot).unwrap()).collect();
        assert_eq!(slots.excess(), HashSet::from([2, 3, 4]));
        held.extend(slots.of(8));
        assert!(slots.of(9).is_none());
        held.remove(1);
        assert_eq!(slots.of(9).unwrap().number, 3);
    }
}
