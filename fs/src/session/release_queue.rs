//! The files whose close, or local open, the OM has yet to learn.

use ozone_macros::boxed_async;
use tokio::sync::{Mutex, MutexGuard, mpsc};

/// The input of the task that releases files.
///
/// It holds ids, because an inode can be evicted and looked up again meanwhile. The evicted copy would show a file as
/// closed that is open again.
pub(crate) struct ReleaseQueue {
    sender: mpsc::UnboundedSender<u64>,
    /// The files of the last direct release, which bypasses the queue.
    direct_ids: parking_lot::Mutex<Vec<u64>>,
    /// Held during a direct release.
    direct: Mutex<()>,
}

#[boxed_async]
impl ReleaseQueue {
    pub(crate) fn new() -> (Self, DueReleases) {
        let (sender, due) = mpsc::unbounded_channel();
        let queue = Self {
            sender,
            direct_ids: parking_lot::Mutex::default(),
            direct: Mutex::default(),
        };
        (queue, due)
    }

    pub(crate) fn push(&self, id: u64) {
        // The send fails only at shutdown, when closing the session releases everything.
        let _ = self.sender.send(id);
    }

    /// Delays opens of the files until the guard is dropped. Replaces the `opening` lock for inodes that are not cached.
    pub(crate) async fn begin_direct(&self, ids: &[u64]) -> MutexGuard<'_, ()> {
        let guard = self.direct.lock().await;
        *self.direct_ids.lock() = ids.to_vec();
        guard
    }

    /// Waits for a direct release of the file, which would undo a concurrent open.
    pub(crate) async fn wait_direct(&self, id: u64) {
        let is_listed = self.direct_ids.lock().contains(&id);
        if is_listed {
            drop(self.direct.lock().await);
        }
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
