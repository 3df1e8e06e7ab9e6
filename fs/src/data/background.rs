//! Background write-back: flushes files by age and under memory pressure, with bounded concurrency.

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashSet;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::{Semaphore, watch};

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::write_buffer::Commit;
use crate::counts;
use crate::data::flush::{FLUSH_CONCURRENCY, Flusher};
use crate::session::tasks::Tasks;
use crate::settings::TICK;
use crate::write_back_queue::WriteBackQueue;

/// A flush that takes longer releases its permit, so that it blocks no other file.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between scans of the dirty files under memory pressure.
const PRESSURE_PAUSE: Duration = Duration::from_millis(1);

/// Runs a flush under one of the `permits`, which it gives up if it stalls.
pub(crate) async fn with_permit<F: Future>(
    permits: &Semaphore,
    clock: &dyn Clock,
    flush: impl FnOnce() -> F,
) -> F::Output {
    let permit = permits.acquire().await;
    // Allocates the large future only now, because many files may be waiting for a permit.
    let mut work = Box::pin(flush());
    tokio::select! {
        outcome = &mut work => outcome,
        () = clock.sleep(STALL_TIMEOUT) => {
            drop(permit);
            work.await
        }
    }
}

/// The exclusive right to flush a file in the background, released on drop.
struct FlushGuard {
    owner: Arc<BackgroundFlusher>,
    inode: Arc<Inode>,
}

impl FlushGuard {
    /// Returns `None` if the file already has a background flush.
    fn take(owner: &Arc<BackgroundFlusher>, inode: Arc<Inode>) -> Option<Self> {
        owner.flushing.insert(inode.id).then(|| Self {
            owner: owner.clone(),
            inode,
        })
    }

    async fn flush(self, scope: Commit) {
        let owner = self.owner.clone();
        let flush = || owner.flusher.write_out_part(&self.inode, scope);
        let freed = with_permit(&owner.permits, &*owner.clock, flush).await;
        drop(self);
        // Throttled writers may have added data meanwhile, or an age-based flush may have skipped the file.
        let maybe_more = freed > 0 || scope == Commit::Aged;
        if maybe_more && owner.dirty.budget().used() > owner.dirty.budget().limit() {
            owner.dirty.signal_pressure();
        }
    }
}

impl Drop for FlushGuard {
    fn drop(&mut self) {
        self.owner.flushing.remove(&self.inode.id);
    }
}

/// Runs the background flushes. Each file has at most one, in its own task.
pub(crate) struct BackgroundFlusher {
    flushing: DashSet<u64>,
    permits: Semaphore,
    inodes: Arc<InodeTable>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    flusher: Arc<Flusher>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

#[boxed_async]
impl BackgroundFlusher {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        flusher: &Arc<Flusher>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            flushing: DashSet::default(),
            permits: Semaphore::new(FLUSH_CONCURRENCY),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            flusher: flusher.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Flushes by age and under memory pressure, until `stop`.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut due = self.clock.monotonic() + self.clock.until_tick(TICK);
        loop {
            // Checks ages first, so that constant memory pressure cannot starve them.
            if self.clock.monotonic() >= due {
                self.begin_flush(Commit::Aged, |inode| self.flusher.is_aged(inode.data()));
                self.flusher.close_idle_writers();
                self.inodes.expire_appends(self.clock.monotonic());
                counts::set_dirty(self.dirty.budget().used());
                due = self.clock.monotonic() + self.clock.until_tick(TICK);
            }
            let wait = due.saturating_sub(self.clock.monotonic());
            tokio::select! {
                () = self.clock.sleep(wait) => {}
                () = self.dirty.pressure() => {
                    self.queue.send_aged(Duration::ZERO);
                    // A file's pump commits its own data.
                    self.begin_flush(Commit::Pages, |inode| !inode.data().buffer.lock().is_pumping());
                    self.clock.sleep(PRESSURE_PAUSE).await;
                }
                _ = stop.changed() => return,
            }
        }
    }

    /// Flushes the files that `wanted` selects. Does not wait, so a file with unresponsive datanodes delays no other.
    fn begin_flush(self: &Arc<Self>, scope: Commit, wanted: impl Fn(&Inode) -> bool) {
        let files = self.dirty.files();
        let files: Vec<_> = files
            .filter(|inode| inode.has_unqueued_data() && wanted(inode))
            .collect();
        for guard in files
            .into_iter()
            .filter_map(|file| FlushGuard::take(self, file))
        {
            self.tasks.spawn("flush", guard.flush(scope));
        }
    }
}
