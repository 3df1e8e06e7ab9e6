//! Bounds the number of cached inodes. The kernel frees its inodes only when the machine runs out of memory, so the
//! mount asks it to forget those that were used least recently.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::supervisor;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;
use tokio::sync::watch;

use crate::cache::inode::table::InodeTable;
use crate::cache::snapshot_inodes::SnapshotInodes;
use crate::kernel::invalidator::Invalidator;
use crate::session::sessions::Sessions;
use crate::settings::{Settings, TICK};

/// Pacing: the time between two sweeps of the numbers of directories in object stores, while there are so many.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const MIN_SWEPT: usize = 50_000;

/// Keeps the inodes of the live tree and of snapshots within their common limit.
pub(crate) struct Evictor {
    cached_inodes: usize,
    inodes: Arc<InodeTable>,
    snapshots: Arc<SnapshotInodes>,
    sessions: Arc<Sessions>,
    invalidator: Arc<Invalidator>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Evictor {
    pub(crate) fn new(
        settings: &Settings,
        inodes: &Arc<InodeTable>,
        snapshots: &Arc<SnapshotInodes>,
        sessions: &Arc<Sessions>,
        invalidator: &Arc<Invalidator>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cached_inodes: settings.cached_inodes,
            inodes: inodes.clone(),
            snapshots: snapshots.clone(),
            sessions: sessions.clone(),
            invalidator: invalidator.clone(),
            clock: clock.clone(),
        })
    }

    /// While the inodes exceed their limit, evicts down to three quarters of that. Runs until `stop`.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let (limit, mut last_pass) = (self.cached_inodes, 0);
        let mut swept = self.clock.monotonic();
        loop {
            tokio::select! {
                () = self.clock.sleep(self.clock.until_tick(TICK)) => {}
                _ = stop.changed() => return,
            }
            if self.clock.monotonic() >= swept + SWEEP_INTERVAL {
                swept = self.clock.monotonic();
                let this = self.clone();
                let _ = supervisor::spawn_blocking(move || this.sweep_directories()).await;
            }
            let cached = self.inodes.len() + self.snapshots.len();
            let inserts = self.inodes.inserts() + self.snapshots.inserts();
            metrics::gauge!(metric::FS_CACHED_INODES).set(cached as f64);
            // Passes need new inodes in between, which limits their cost while processes hold the old ones.
            let is_full = cached > limit && inserts > last_pass + limit as u64 / 16;
            if is_full || (inserts > last_pass && self.snapshots.lacks_slots()) {
                last_pass = inserts;
                let this = self.clone();
                // The task fails only by a panic, which fails the mount.
                let _ = supervisor::spawn_blocking(move || this.evict(limit / 4 * 3)).await;
            }
        }
    }

    /// Blocks.
    fn sweep_directories(&self) {
        if let Some(known) = self
            .sessions
            .namespace()
            .directories()
            .filter(|it| it.count() >= MIN_SWEPT)
        {
            let mut cached = self.inodes.directories();
            cached.extend(self.snapshots.object_ids());
            known.sweep(&cached);
        }
    }

    /// A walk through snapshots takes at most a quarter of `keep` from the live tree. Blocks.
    fn evict(&self, keep: usize) {
        let share = keep.saturating_sub(self.inodes.len()).max(keep / 4);
        let of_snapshots = share.min(self.snapshots.len());
        let mut referenced = self.inodes.evict_oldest(keep - of_snapshots);
        referenced.extend(self.snapshots.oldest(of_snapshots));
        if let Some(kernel) = self.invalidator.kernel() {
            kernel.prune(&referenced);
        }
    }
}
