//! The files whose close, or local open, the OM has yet to learn.

use ozone_macros::boxed_async;
use tokio::sync::{Mutex, MutexGuard, mpsc};

/// The input of the task that releases files.
///
/// It holds ids, because an inode can be evicted and looked up again meanwhile. The evicted copy would show a file as
/// closed that is open again.
pub(crate) struct ReleaseQueue {
    sender: mpsc::UnboundedSender<u64>,
    /// A direct release, which bypasses the queue.
    direct: RunningCall,
    /// A report of finished files.
    report: RunningCall,
}

/// A call to the OM, for which opens of its files wait.
#[derive(Default)]
struct RunningCall {
    /// The files of the last call.
    ids: parking_lot::Mutex<Vec<u64>>,
    /// Held during a call.
    running: Mutex<()>,
}

impl RunningCall {
    async fn begin(&self, ids: &[u64]) -> MutexGuard<'_, ()> {
        let guard = self.running.lock().await;
        *self.ids.lock() = ids.to_vec();
        guard
    }

    async fn wait(&self, id: u64) {
        let is_listed = self.ids.lock().contains(&id);
        if is_listed {
            drop(self.running.lock().await);
        }
    }
}

#[boxed_async]
impl ReleaseQueue {
    pub(crate) fn new() -> (Self, DueReleases) {
        let (sender, due) = mpsc::unbounded_channel();
        let queue = Self {
            sender,
            direct: RunningCall::default(),
            report: RunningCall::default(),
        };
        (queue, due)
    }

    pub(crate) fn push(&self, id: u64) {
        // The send fails only at shutdown, when closing the session releases everything.
        let _ = self.sender.send(id);
    }

    /// Delays opens of the files until the guard is dropped. Replaces the `opening` lock for inodes that are not cached.
    pub(crate) async fn begin_direct(&self, ids: &[u64]) -> MutexGuard<'_, ()> {
        self.direct.begin(ids).await
    }

    /// Waits for a direct release of the file, which would undo a concurrent open.
    pub(crate) async fn wait_direct(&self, id: u64) {
        self.direct.wait(id).await;
    }

    /// Delays opens of the files for writing until the guard is dropped.
    pub(crate) async fn begin_report(&self, ids: &[u64]) -> MutexGuard<'_, ()> {
        self.report.begin(ids).await
    }

    /// Waits for a report that the file is finished. A change that overtook it would be announced half done.
    pub(crate) async fn wait_report(&self, id: u64) {
        self.report.wait(id).await;
    }
}

/// The receiving end of a [`ReleaseQueue`].
pub(crate) type DueReleases = mpsc::UnboundedReceiver<u64>;

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_direct_release_delays_only_the_opens_of_its_files() {
        let (queue, _due) = ReleaseQueue::new();
        let release = queue.begin_direct(&[7]).await;
        assert!(queue.wait_direct(7).now_or_never().is_none());
        assert!(queue.wait_direct(8).now_or_never().is_some());
        drop(release);
        assert!(queue.wait_direct(7).now_or_never().is_some());
    }
}
