//! The files whose close, or local open, the OM has yet to learn.

use std::collections::BTreeSet;

use ozone_macros::boxed_async;
use tokio::sync::{Mutex, MutexGuard, mpsc, watch};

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
    creates: watch::Sender<Creates>,
}

/// The synchronous creates in flight, numbered in the order of their start.
#[derive(Default)]
struct Creates {
    in_flight: BTreeSet<u64>,
    next: u64,
}

/// Marks a create as in flight until dropped.
#[must_use]
pub(crate) struct CreateGuard<'a> {
    creates: &'a watch::Sender<Creates>,
    number: u64,
}

impl Drop for CreateGuard<'_> {
    fn drop(&mut self) {
        self.creates
            .send_if_modified(|creates| creates.in_flight.remove(&self.number));
    }
}

#[boxed_async]
impl ReleaseQueue {
    pub(crate) fn new() -> (Self, DueReleases) {
        let (sender, due) = mpsc::unbounded_channel();
        let queue = Self {
            sender,
            direct_ids: parking_lot::Mutex::default(),
            direct: Mutex::default(),
            creates: watch::Sender::default(),
        };
        (queue, due)
    }

    pub(crate) fn push(&self, id: u64) {
        // The send fails only at shutdown, when closing the session releases everything.
        let _ = self.sender.send(id);
    }

    /// Begins a create that opens its file at the OM. The mount learns the id only from the reply.
    pub(crate) fn begin_create(&self) -> CreateGuard<'_> {
        let (creates, mut number) = (&self.creates, 0);
        creates.send_modify(|creates| {
            number = creates.next;
            creates.in_flight.insert(number);
            creates.next += 1;
        });
        CreateGuard { creates, number }
    }

    /// Waits for the creates that are in flight now. A direct release could undo their opens.
    pub(crate) async fn wait_earlier_creates(&self) {
        let later = self.creates.borrow().next;
        let have_ended = |it: &Creates| it.in_flight.first().is_none_or(|first| *first >= later);
        // It cannot fail while `self` has the sender.
        let _ = self.creates.subscribe().wait_for(have_ended).await;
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

    #[tokio::test]
    async fn a_direct_release_waits_for_earlier_creates_but_not_for_later_ones() {
        let (queue, _due) = ReleaseQueue::new();
        assert!(queue.wait_earlier_creates().now_or_never().is_some());
        let (first, second) = (queue.begin_create(), queue.begin_create());
        let mut ended = Box::pin(queue.wait_earlier_creates());
        assert!(ended.as_mut().now_or_never().is_none());
        let _later = queue.begin_create();
        drop(second);
        assert!(ended.as_mut().now_or_never().is_none());
        drop(first);
        assert!(ended.now_or_never().is_some());
    }
}
