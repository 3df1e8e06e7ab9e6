//! Bounds the number of cached inodes. The kernel frees its inodes only when the machine runs out of memory, so the
//! mount asks it to forget those that were used least recently.

use std::sync::Arc;

use ozone_common::metric;
use tokio::sync::watch;

use crate::data::flush::TICK;
use crate::vfs::Vfs;

/// While the inode table exceeds its limit, evicts down to three quarters of that. Runs until `stop`.
pub(crate) async fn eviction_loop(vfs: Arc<Vfs>, mut stop: watch::Receiver<bool>) {
    let (limit, mut last_pass) = (vfs.cached_inodes, 0);
    loop {
        tokio::select! {
            () = vfs.clock.sleep(TICK) => {}
            _ = stop.changed() => return,
        }
        let (cached, inserts) = (vfs.inodes.len(), vfs.inodes.inserts());
        metrics::gauge!(metric::FS_CACHED_INODES).set(cached as f64);
        // Passes need new inodes in between, which limits their cost while processes hold the old ones.
        if cached > limit && inserts > last_pass + limit as u64 / 16 {
            last_pass = inserts;
            let vfs = vfs.clone();
            // The task fails only by a panic, which is logged.
            let _ = tokio::task::spawn_blocking(move || vfs.evict(limit / 4 * 3)).await;
        }
    }
}

impl Vfs {
    /// Blocks.
    fn evict(&self, keep: usize) {
        let referenced = self.inodes.evict_oldest(keep);
        if let Some(kernel) = self.kernel.get() {
            kernel.prune(&referenced);
        }
    }
}
