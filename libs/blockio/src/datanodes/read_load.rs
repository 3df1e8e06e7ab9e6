//! Spreads reads over the replicas of a block by their outstanding bytes (docs/design/data-path.md).
//!
//! The replicas take turns, so all clients find a range in the page cache of the same datanode. A turn goes to another
//! replica while its own has a longer queue. A farther replica takes part only while all nearer ones are busy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::location::{BlockRange, Member};

/// The aligned part of a block that a stream reads from one replica. Shorter turns would make disks seek more.
pub(crate) const TURN_BYTES: u64 = 4 << 20;
/// A shorter read counts as this many bytes, for its seek, and is no part of a stream.
const MIN_READ_BYTES: u64 = 128 << 10;
/// A replica keeps its turn until its queue exceeds another by this many reads.
const TOLERATED_READS: u64 = 4;
/// Pacing: a replica with a queue is busy once a read takes this long. A farther one then answers sooner.
pub(super) const BUSY_LATENCY: Duration = Duration::from_millis(100);
/// The number of unfinished turns that a client remembers.
const MAX_TURNS: usize = 128;

/// The reads that one client has in flight.
#[derive(Debug, Default)]
pub(crate) struct ReadLoad {
    /// By address. No queue is empty.
    queues: Mutex<BTreeMap<Arc<str>, Queue>>,
    /// Newest first.
    turns: Mutex<VecDeque<Turn>>,
}

#[derive(Debug, Default)]
struct Queue {
    bytes: u64,
    /// Of the last read that has left it.
    latency: Duration,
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
    began: Instant,
}

impl ReadLoad {
    /// Whether reads wait at `member`.
    pub(crate) fn is_busy(&self, member: &Member) -> bool {
        let queues = self.queues.lock();
        queues
            .get(&member.address)
            .is_some_and(|it| it.latency >= BUSY_LATENCY)
    }

    /// Moves the replica that should serve `range` to the front of `members`, which are all near enough.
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
        let queues = self.queues.lock();
        let cost = |index: &usize| {
            let queued = queues
                .get(&members[*index].address)
                .map_or(0, |it| it.bytes);
            queued + u64::from(*index > 0) * TOLERATED_READS * read_bytes
        };
        (0..members.len()).min_by_key(cost).unwrap_or(0)
    }

    /// Returns the bytes that `member` is reading for this client.
    pub(crate) fn outstanding(&self, member: &Member) -> u64 {
        self.queues
            .lock()
            .get(&member.address)
            .map_or(0, |it| it.bytes)
    }

    /// Counts a read of `bytes` from `member`.
    pub(crate) fn begin<'a>(&'a self, member: &'a Member, bytes: u64) -> Outstanding<'a> {
        let bytes = bytes.max(MIN_READ_BYTES);
        self.queues
            .lock()
            .entry(member.address.clone())
            .or_default()
            .bytes += bytes;
        Outstanding {
            load: self,
            address: &member.address,
            bytes,
            began: Instant::now(),
        }
    }
}

impl Drop for Outstanding<'_> {
    fn drop(&mut self) {
        let mut all = self.load.queues.lock();
        match all.get_mut(self.address) {
            Some(queue) if queue.bytes > self.bytes => {
                (queue.bytes, queue.latency) = (queue.bytes - self.bytes, self.began.elapsed());
            }
            _ => drop(all.remove(self.address)),
        }
    }
}
