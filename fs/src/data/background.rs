//! Background write-back: flushes files by age and under memory pressure, with bounded concurrency.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashSet;
use ozone_common::metric;
use tokio::sync::{Semaphore, watch};

use crate::cache::inode::Inode;
use crate::cache::write_buffer::Commit;
use crate::data::flush::{FLUSH_CONCURRENCY, TICK};
use crate::vfs::Vfs;

/// A flush that takes longer releases its permit, so that it blocks no other file.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between scans of the dirty files under memory pressure.
const PRESSURE_PAUSE: Duration = Duration::from_millis(1);

/// The background flushes in progress. Each file has at most one, in its own task.
#[derive(Debug)]
pub(crate) struct BackgroundFlushes {
    files: DashSet<u64>,
    permits: Semaphore,
}

impl Default for BackgroundFlushes {
    fn default() -> Self {
        Self {
            files: DashSet::new(),
            permits: Semaphore::new(FLUSH_CONCURRENCY),
        }
    }
}

/// The exclusive right to flush a file in the background, released on drop.
struct FlushGuard {
    vfs: Arc<Vfs>,
    inode: Arc<Inode>,
}

impl FlushGuard {
    /// Returns `None` if the file already has a background flush.
    fn take(vfs: &Arc<Vfs>, inode: Arc<Inode>) -> Option<Self> {
        vfs.flushing.files.insert(inode.id).then(|| Self {
            vfs: vfs.clone(),
            inode,
        })
    }

    async fn flush(self, scope: Commit) {
        let vfs = self.vfs.clone();
        let permit = vfs.flushing.permits.acquire().await;
        let freed = {
            // Allocates the large future only now, because many files may be waiting for a permit.
            let mut work = Box::pin(vfs.write_out_part(&self.inode, scope));
            tokio::select! {
                freed = &mut work => freed,
                () = vfs.clock.sleep(STALL_TIMEOUT) => {
                    drop(permit);
                    work.await
                }
            }
        };
        drop(self);
        // Throttled writers may have added data meanwhile, or an age-based flush may have skipped the file.
        let maybe_more = freed > 0 || scope == Commit::Aged;
        if maybe_more && vfs.budget.used() > vfs.budget.limit() {
            vfs.pressure.notify_one();
        }
    }
}

impl Drop for FlushGuard {
    fn drop(&mut self) {
        self.vfs.flushing.files.remove(&self.inode.id);
    }
}

impl Vfs {
    /// Flushes the files that `wanted` selects. Does not wait, so a file with unresponsive datanodes delays no other.
    fn begin_flush(self: &Arc<Self>, scope: Commit, wanted: impl Fn(&Inode) -> bool) {
        let files = self.dirty.iter().map(|entry| entry.value().clone());
        let files: Vec<_> = files
            .filter(|inode| inode.has_unqueued_data() && wanted(inode))
            .collect();
        for guard in files
            .into_iter()
            .filter_map(|file| FlushGuard::take(self, file))
        {
            tokio::spawn(guard.flush(scope));
        }
    }
}

/// Flushes by age and under memory pressure, until `stop`.
pub(crate) async fn flush_loop(vfs: Arc<Vfs>, mut stop: watch::Receiver<bool>) {
    let mut due = vfs.now() + TICK;
    loop {
        // Checks ages first, so that constant memory pressure cannot starve them.
        if vfs.now() >= due {
            vfs.begin_flush(Commit::Aged, |inode| vfs.is_aged(inode.data()));
            metrics::gauge!(metric::FS_DIRTY_BYTES).set(vfs.budget.used() as f64);
            due = vfs.now() + TICK;
        }
        let wait = due.saturating_sub(vfs.now());
        tokio::select! {
            () = vfs.clock.sleep(wait) => {}
            () = vfs.pressure.notified() => {
                vfs.write_back.send_aged(Duration::ZERO);
                // A file's pump commits its own data.
                vfs.begin_flush(Commit::Pages, |inode| !inode.data().buffer.lock().is_pumping());
                vfs.clock.sleep(PRESSURE_PAUSE).await;
            }
            _ = stop.changed() => return,
        }
    }
}
