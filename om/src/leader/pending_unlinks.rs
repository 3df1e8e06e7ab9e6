//! Unlinks that are prepared but not applied yet.
//!
//! The leader stores in the command which sessions have the file open. An open that arrives before apply would be
//! missing from that list, and would read rows that are about to be removed. It therefore waits until the unlink is
//! applied. So does a lookup that finds the file, because an open usually follows.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub struct PendingUnlinks {
    /// Number of pending unlinks by object id.
    pending: Mutex<HashMap<u64, u32>>,
    applied: Notify,
}

/// Marks an unlink as pending until dropped.
#[must_use]
pub struct PendingUnlink<'a> {
    pending_unlinks: &'a PendingUnlinks,
    object: u64,
}

impl PendingUnlinks {
    /// Registers a pending unlink of the inode.
    pub fn begin(&self, object: u64) -> PendingUnlink<'_> {
        *self.pending.lock().entry(object).or_default() += 1;
        PendingUnlink {
            pending_unlinks: self,
            object,
        }
    }

    /// Whether a name of the inode is being removed.
    pub fn is_pending(&self, object: u64) -> bool {
        self.pending.lock().contains_key(&object)
    }

    /// Waits until no name of the inode is being removed.
    pub async fn wait_applied(&self, object: u64) {
        loop {
            let applied = self.applied.notified();
            tokio::pin!(applied);
            // Register before the check, so that no wakeup is lost.
            applied.as_mut().enable();
            if !self.pending.lock().contains_key(&object) {
                return;
            }
            applied.await;
        }
    }
}

impl Drop for PendingUnlink<'_> {
    fn drop(&mut self) {
        let mut pending = self.pending_unlinks.pending.lock();
        if let Some(count) = pending.get_mut(&self.object) {
            *count -= 1;
            if *count == 0 {
                pending.remove(&self.object);
            }
        }
        drop(pending);
        self.pending_unlinks.applied.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn an_open_waits_for_all_pending_unlinks() {
        let pending_unlinks = PendingUnlinks::default();
        let (first, second) = (pending_unlinks.begin(7), pending_unlinks.begin(7));
        let mut open = Box::pin(pending_unlinks.wait_applied(7));
        assert!(poll!(&mut open).is_pending());
        assert!(matches!(
            poll!(Box::pin(pending_unlinks.wait_applied(8))),
            Poll::Ready(())
        ));
        drop(first);
        assert!(poll!(&mut open).is_pending());
        drop(second);
        assert!(matches!(poll!(&mut open), Poll::Ready(())));
    }
}
