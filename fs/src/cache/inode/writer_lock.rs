//! The lock of a file's writer.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use ozone_client::FileWriter;
use ozone_client::timesheet::Timesheet;
use tokio::sync::{Mutex, MutexGuard, Notify, TryLockError};

type Guard<'a> = MutexGuard<'a, Option<FileWriter>>;

/// A fair lock whose holder can learn of waiters. The pump keeps it while a stream lasts, unless another task needs it.
#[derive(Default)]
pub(crate) struct WriterLock {
    writer: Mutex<Option<FileWriter>>,
    waiters: AtomicUsize,
    wake: Notify,
    /// The waits of the tasks that flush the file.
    pub(crate) flushes: Timesheet,
}

/// Counts as a waiter until it is dropped, also by a cancellation.
struct Waiter<'a>(&'a AtomicUsize);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl WriterLock {
    pub(crate) async fn lock(&self) -> Guard<'_> {
        self.waiters.fetch_add(1, SeqCst);
        let _waiter = Waiter(&self.waiters);
        self.wake_holder();
        self.flushes.follow(self.writer.lock()).await
    }

    pub(crate) fn try_lock(&self) -> Result<Guard<'_>, TryLockError> {
        self.writer.try_lock()
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.load(SeqCst) > 0
    }

    /// Completes the current or the next [`woken`](Self::woken).
    pub(crate) fn wake_holder(&self) {
        self.wake.notify_one();
    }

    /// Waits for a new waiter, or for [`wake_holder`](Self::wake_holder).
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }
}
