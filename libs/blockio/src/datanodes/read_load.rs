//! Spreads reads over the replicas of a block by their outstanding bytes (docs/adr/0073).
//!
//! The replicas take turns, so all clients find a range in the page cache of the same datanode. A turn goes to another
//! replica while its own has a longer queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::location::{BlockRange, Member};

/// The aligned part of a block that a stream reads from one replica. Shorter turns would make disks seek more.
pub(crate) const TURN_BYTES: u64 = 4 << 20;
/// A shorter read counts as this many bytes, for its seek, and is no part of a stream.
const MIN_READ_BYTES: u64 = 128 << 10;
/// A replica keeps its turn until its queue exceeds another by this many reads.
const TOLERATED_READS: u64 = 4;
/// The number of unfinished turns that a client remembers.
const MAX_TURNS: usize = 128;

/// The reads that one client has in flight.
#[derive(Debug, Default)]
pub(crate) struct ReadLoad {
    /// By address. No value is zero.
    bytes: Mutex<BTreeMap<Arc<str>, u64>>,
    /// Newest first.
    turns: Mutex<VecDeque<Turn>>,
}

#[derive(Debug)]
struct Turn {
    /// The container, the block and the number of the turn.
    id: [u64; 3],
    address: Arc<str>,
    unread: u64,
}

/// Counts a read until it is dropped.
pub(crate) struct Outstanding<'a> {
    load: &'a ReadLoad,
    address: &'a str,
    bytes: u64,
}

impl ReadLoad {
    /// Moves the replica that should serve `range` to the front of `members`, which are equally near.
    pub(crate) fn choose(&self, range: &BlockRange, members: &mut [&Member]) {
        if members.len() < 2 {
            return;
        }
        let number = range.offset / TURN_BYTES;
        members.rotate_left((number % members.len() as u64) as usize);
        let mut chosen = self.least_loaded(members, range.length.max(MIN_READ_BYTES));
        if range.length > MIN_READ_BYTES {
            let id = [range.location.container, range.location.local, number];
            let mut turns = self.turns.lock();
            let mut unread = TURN_BYTES;
            if let Some(index) = turns.iter().position(|it| it.id == id)
                && let Some(turn) = turns.remove(index)
                && let Some(serving) = members.iter().position(|it| it.address == turn.address)
            {
                (chosen, unread) = (serving, turn.unread);
            }
            if unread > range.length {
                let (address, unread) = (members[chosen].address.clone(), unread - range.length);
                turns.truncate(MAX_TURNS - 1);
                turns.push_front(Turn {
                    id,
                    address,
                    unread,
                });
            }
        }
        members.swap(0, chosen);
    }

    fn least_loaded(&self, members: &[&Member], read_bytes: u64) -> usize {
        let bytes = self.bytes.lock();
        let cost = |index: &usize| {
            let queued = bytes.get(&members[*index].address).copied().unwrap_or(0);
            queued + u64::from(*index > 0) * TOLERATED_READS * read_bytes
        };
        (0..members.len()).min_by_key(cost).unwrap_or(0)
    }

    /// Returns the bytes that `member` is reading for this client.
    pub(crate) fn outstanding(&self, member: &Member) -> u64 {
        self.bytes.lock().get(&member.address).copied().unwrap_or(0)
    }

    /// Counts a read of `bytes` from `member`.
    pub(crate) fn begin<'a>(&'a self, member: &'a Member, bytes: u64) -> Outstanding<'a> {
        let bytes = bytes.max(MIN_READ_BYTES);
        *self.bytes.lock().entry(member.address.clone()).or_default() += bytes;
        Outstanding {
            load: self,
            address: &member.address,
            bytes,
        }
    }
}

impl Drop for Outstanding<'_> {
    fn drop(&mut self) {
        let mut all = self.load.bytes.lock();
        match all.get_mut(self.address) {
            Some(bytes) if *bytes > self.bytes => *bytes -= self.bytes,
            _ => drop(all.remove(self.address)),
        }
    }
}
