//! Per-volume concurrency limits for blocking I/O.
//!
//! Reads, writes and fsyncs have separate thread limits, so a slow fsync never delays the start of a read, and many
//! fsyncs can overlap.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Semaphore;

use super::disk_metrics::DiskMetrics;
use super::stall::{StallLimit, Watchdog};
use crate::error::{OpError, OpResult};

/// Kind of disk work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Reads of files and rows.
    Read,
    /// Writes into the page cache.
    Write,
    /// Work that waits for the disk.
    Sync,
}

/// The lanes of one volume.
#[derive(Debug)]
pub struct IoLanes {
    /// Threads and watchdog of each [`Lane`].
    lanes: [(Arc<Semaphore>, Arc<Watchdog>); 3],
    pub(crate) metrics: DiskMetrics,
}

impl IoLanes {
    pub(crate) fn new(dir: &Path, limit: &StallLimit) -> Self {
        let lane = |threads| {
            (
                Arc::new(Semaphore::new(threads)),
                Arc::new(Watchdog::new(limit)),
            )
        };
        let (read, write, sync) = (lane(32), lane(16), lane(64));
        Self {
            lanes: [read, write, sync],
            metrics: DiskMetrics::new(dir),
        }
    }

    /// Whether the disk makes no progress with the work of a lane.
    pub fn is_stalled(&self, lane: Lane) -> bool {
        self.lanes[lane as usize].1.is_stalled()
    }

    /// Returns the recent share of the time with running writes, plus that with running fsyncs, up to 100.
    pub(crate) fn busy_percent(&self) -> u32 {
        let [write, sync] =
            [Lane::Write, Lane::Sync].map(|it| self.lanes[it as usize].1.utilization());
        ((write + sync).min(1.0) * 100.0) as u32
    }

    /// Runs `work` on a blocking thread once the lane has a free slot.
    pub async fn run<T, F>(&self, lane: Lane, work: F) -> OpResult<T>
    where
        T: Send + 'static,
        F: FnOnce() -> OpResult<T> + Send + 'static,
    {
        let (threads, watchdog) = self.lanes[lane as usize].clone();
        let permit = threads.acquire_owned().await;
        let permit = permit.map_err(|_| OpError::internal("shutting down"))?;
        let latency = self.metrics.latencies[lane as usize].clone();
        // The thread holds the permit. Otherwise cancelled callers would let a stalled disk exhaust the thread pool.
        let work = move || {
            let _permit = permit;
            let began = Instant::now();
            let done = watchdog.watch(work);
            latency.record(began.elapsed());
            done
        };
        match ozone_kv::blocking(work).await {
            Ok(done) => done,
            Err(error) => Err(OpError::internal(error.to_string())),
        }
    }
}

/// Runs blocking work that belongs to no volume yet.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> OpResult<T> + Send + 'static,
) -> OpResult<T> {
    match ozone_kv::blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(OpError::internal(error.to_string())),
    }
}
