//! Decides how many blocks a stream keeps open, and which (docs/design/data-path.md).
//!
//! Example: a stream fills block A, and datanode 1 reports that the disk of A is busy. The client's pool has the blocks B
//! and C. On datanode 2, B lies on the same disk as A, so the stream opens only C.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::datanodes::Datanodes;
use crate::datanodes::disks::Demand;
use crate::location::LocatedBlock;
use crate::write::allocator::BlockAllocator;

/// The shortest and the longest run, in bytes. Compaction would take shorter ones for fragmentation.
const RUN: (usize, usize) = (4 << 20, 16 << 20);
/// The open blocks of all streams of a client that disks limit. Each stream has at least one.
const MAX_BLOCKS: usize = 16;
/// The factor by which a stream widens in one step.
const GROWTH: usize = 4;
/// A run is at least its position divided by this, so a file has at most twice as many. One command of the OM completes
/// or copies at most 50,000 extents, and each of 10,000 parts adds its own.
const MAX_RUNS: u64 = 8 << 10;
/// Pacing: the time between reviews, directly after a change and much later.
const REVIEW_INTERVAL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Pacing: a stream narrows when most of its disks have been idle for the first time, and stays so for the second.
const NARROWING: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(10));

/// The state of a writer at a review.
pub(super) struct Status {
    /// The replicated blocks that accept chunks.
    pub(super) blocks: Vec<Arc<LocatedBlock>>,
    /// The bytes that are not durable.
    pub(super) backlog: usize,
    /// The offset of the next byte in the file or key.
    pub(super) position: u64,
    /// The writes are sequential, and succeed.
    pub(super) is_steady: bool,
}

/// The blocks that a writer must open and seal.
#[derive(Default)]
pub(super) struct Change {
    pub(super) open: Vec<Arc<LocatedBlock>>,
    pub(super) seal: Vec<Arc<LocatedBlock>>,
}

#[derive(Debug)]
pub(super) struct Width {
    datanodes: Arc<Datanodes>,
    /// The id in the client's table of disks, from the first review on.
    stream: Option<u64>,
    /// The blocks that may have a claim.
    blocks: Vec<Arc<LocatedBlock>>,
    /// The durable bytes of about the last second, and the time of that sum.
    recent: (f64, Instant),
    /// The shortest run in bytes that [`MAX_RUNS`] allows, as of the latest review.
    least_run: u64,
    changed: Instant,
    next_review: Instant,
    idle_since: Option<Instant>,
    narrowed: Option<Instant>,
}

impl Width {
    pub(super) fn new(datanodes: Arc<Datanodes>) -> Self {
        let now = Instant::now();
        Self {
            datanodes,
            stream: None,
            blocks: Vec::new(),
            recent: (0.0, now),
            least_run: 0,
            changed: now,
            next_review: now + REVIEW_INTERVAL.0,
            idle_since: None,
            narrowed: None,
        }
    }

    /// Returns the durable bytes a second.
    fn rate(&self) -> usize {
        (self.recent.0 * (-self.recent.1.elapsed().as_secs_f64()).exp()) as usize
    }

    pub(super) fn record_durable(&mut self, bytes: usize) {
        self.recent = ((self.rate() + bytes) as f64, Instant::now());
    }

    /// Returns the bytes that one of so many `blocks` gets in a row.
    pub(super) fn run(&self, blocks: usize) -> usize {
        let least = if blocks > 1 { self.least_run } else { 0 };
        let least = least.min(RUN.1 as u64) as usize;
        self.paced_run(blocks).max(least)
    }

    /// Whether the blocks are fast enough for the runs that the position requires.
    fn may_add_extents(&self, blocks: usize) -> bool {
        self.paced_run(blocks) as u64 >= self.least_run
    }

    /// Returns the bytes that one of so many `blocks` stores in about half a second.
    fn paced_run(&self, blocks: usize) -> usize {
        1 << (self.rate() / 2 / blocks.max(1))
            .clamp(RUN.0, RUN.1)
            .ilog2()
    }

    /// Returns the bytes that keep so many `blocks` busy. Each stores one run while it commits another.
    fn runs_in_flight(&self, blocks: usize) -> usize {
        2 * blocks * self.run(blocks)
    }

    /// Returns the limit of bytes that are not durable.
    pub(super) fn window(&self, blocks: usize) -> usize {
        let least = self.datanodes.config.write_window;
        let runs = if blocks > 1 {
            self.runs_in_flight(blocks)
        } else {
            0
        };
        (self.rate() / 2).clamp(least, 2 * least).max(runs)
    }

    pub(super) fn is_review_due(&self) -> bool {
        Instant::now() >= self.next_review
    }

    /// Repeats the review until it finds a change. Cancel safe.
    pub(super) async fn next_change(
        &mut self,
        allocator: &impl BlockAllocator,
        status: Option<Status>,
    ) -> Change {
        let Some(status) = status else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep_until(self.next_review).await;
            let change = self.review(allocator, &status);
            if !change.open.is_empty() || !change.seal.is_empty() {
                return change;
            }
        }
    }

    /// Decides by the answers to the queries of earlier reviews, so it never waits.
    pub(super) fn review(&mut self, allocator: &impl BlockAllocator, status: &Status) -> Change {
        let (datanodes, now) = (self.datanodes.clone(), Instant::now());
        let interval = ((now - self.changed) / 4).clamp(REVIEW_INTERVAL.0, REVIEW_INTERVAL.1);
        self.next_review = now + interval;
        self.least_run = (status.position / MAX_RUNS + 1).next_power_of_two();
        for block in &status.blocks {
            datanodes.query_disks(block, Some(interval / 2));
        }
        let mut table = datanodes.disks.lock();
        self.blocks.iter().for_each(|it| table.release(it));
        let (mut own, mut seal): (Vec<_>, Vec<_>) = status
            .blocks
            .iter()
            .cloned()
            .partition(|it| table.claim(it) != Some(false));
        let busy = status.blocks.iter().filter(|it| table.is_busy(it)).count();
        let streams = table.demands().filter(|it| it.is_disk_bound).count();
        let target = self
            .target(status, busy)
            .min(MAX_BLOCKS / streams.max(1))
            .max(1);
        seal.extend(own.drain(target.min(own.len())..));
        seal.iter().for_each(|it| table.release(it));
        drop(table);
        let mut open = Vec::new();
        let may_open = status.is_steady && self.may_add_extents(status.blocks.len());
        if may_open && busy > 0 && own.len() < target {
            open = self.take_spares(allocator, &own, target - own.len());
        }
        own.extend(open.iter().cloned());
        if own.is_empty() {
            // A shared disk is better than none.
            seal.pop();
        }
        if !open.is_empty() {
            (self.changed, self.next_review) = (now, now + REVIEW_INTERVAL.0);
        }
        self.blocks = own;
        self.publish_demand(busy > 0);
        Change { open, seal }
    }

    /// Returns the number of blocks to keep open, when so many of the present ones have a `busy` disk.
    fn target(&mut self, status: &Status, busy: usize) -> usize {
        let (blocks, now) = (status.blocks.len(), Instant::now());
        if blocks > 1 && (busy * 3 < blocks || !self.may_add_extents(blocks)) {
            if now - *self.idle_since.get_or_insert(now) < NARROWING.0 {
                return blocks;
            }
            (self.idle_since, self.narrowed) = (None, Some(now));
            return blocks / 2;
        }
        self.idle_since = None;
        let widens = busy * 4 >= blocks * 3
            && status.backlog > (blocks + 1) * RUN.0
            && self.narrowed.is_none_or(|at| now - at >= NARROWING.1);
        if widens { blocks * GROWTH } else { blocks }
    }

    /// Takes up to `count` preallocated blocks on unclaimed disks, and prepares a better choice for the next review.
    fn take_spares(
        &self,
        allocator: &impl BlockAllocator,
        own: &[Arc<LocatedBlock>],
        count: usize,
    ) -> Vec<Arc<LocatedBlock>> {
        let (mut spares, mut taken) = (allocator.spares(), Vec::new());
        spares.retain(|it| self.datanodes.live_quorum(it).is_some());
        let mut table = self.datanodes.disks.lock();
        while taken.len() < count {
            let ranks = spares
                .iter()
                .enumerate()
                .filter_map(|(index, it)| Some((table.rank(it)?, index)));
            let Some((_, index)) = ranks.min() else { break };
            let block = spares.remove(index);
            if allocator.take_spare(&block) {
                table.claim(&block);
                taken.push(block);
            }
        }
        let is_used_up = spares.is_empty();
        spares.retain(|it| table.has_room(it, 1));
        let may_find_more =
            is_used_up || !spares.is_empty() || own.iter().any(|it| table.has_room(it, 2));
        drop(table);
        for block in &spares {
            self.datanodes.query_disks(block, None);
        }
        if may_find_more && taken.len() < count {
            allocator.restock();
        }
        taken
    }

    fn publish_demand(&mut self, is_disk_bound: bool) {
        let blocks = self.blocks.len();
        let for_disks = if is_disk_bound {
            self.runs_in_flight(blocks)
        } else {
            0
        };
        let bytes = (self.rate() / 2).min(self.window(blocks)).max(for_disks);
        let mut table = self.datanodes.disks.lock();
        let stream = *self.stream.get_or_insert_with(|| table.add_stream());
        table.set_demand(
            stream,
            Demand {
                bytes,
                is_disk_bound,
                renewed: Instant::now(),
            },
        );
    }
}

impl Drop for Width {
    fn drop(&mut self) {
        if let Some(stream) = self.stream {
            let mut table = self.datanodes.disks.lock();
            table.remove_stream(stream);
            self.blocks.iter().for_each(|it| table.release(it));
        }
    }
}
