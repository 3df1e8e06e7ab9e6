//! Bounds the number of cached inodes. The kernel frees its inodes only when the machine runs out of memory, so the
//! mount asks it to forget those that were used least recently.

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::metric;
use tokio::sync::watch;

use crate::cache::inode::table::InodeTable;
use crate::kernel::invalidator::Invalidator;
use crate::settings::{Settings, TICK};

/// Keeps the inode table within its limit.
pub(crate) struct Evictor {
    cached_inodes: usize,
    inodes: Arc<InodeTable>,
    invalidator: Arc<Invalidator>,
    clock: Arc<dyn Clock>,
}

impl Evictor {
    pub(crate) fn new(
        settings: &Settings,
        inodes: &Arc<InodeTable>,
        invalidator: &Arc<Invalidator>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cached_inodes: settings.cached_inodes,
            inodes: inodes.clone(),
            invalidator: invalidator.clone(),
            clock: clock.clone(),
        })
    }

    /// While the inode table exceeds its limit, evicts down to three quarters of that. Runs until `stop`.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let (limit, mut last_pass) = (self.cached_inodes, 0);
        loop {
            tokio::select! {
                () = self.clock.sleep(TICK) => {}
                _ = stop.changed() => return,
            }
            let (cached, inserts) = (self.inodes.len(), self.inodes.inserts());
            metrics::gauge!(metric::FS_CACHED_INODES).set(cached as f64);
            // Passes need new inodes in between, which limits their cost while processes hold the old ones.
            if cached > limit && inserts > last_pass + limit as u64 / 16 {
                last_pass = inserts;
                let this = self.clone();
                // The task fails only by a panic, which is logged.
                let _ = tokio::task::spawn_blocking(move || this.evict(limit / 4 * 3)).await;
            }
        }
    }

    /// Blocks.
    fn evict(&self, keep: usize) {
        let referenced = self.inodes.evict_oldest(keep);
        if let Some(kernel) = self.invalidator.kernel() {
            kernel.prune(&referenced);
        }
    }
}
