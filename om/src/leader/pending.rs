//! Commands that are prepared, and that other requests must not overtake.
//!
//! The leader stores in an unlink which sessions have the file open. Two requests could be missing from that list:
//!
//! - An open that arrives before apply would read rows that are about to be removed. It therefore waits until the
//!   unlink is applied. So does a lookup that finds the file, because an open usually follows.
//! - A create opens its file, but the leader learns the id only after apply. An unlink that finds the file waits for that.
//!
//! Likewise, a mount gets no quota reserved while a command that changes the limits of its bucket is pending.

use std::collections::HashMap;
use std::hash::Hash;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The id of a directory, and a name in it.
pub type EntryName = (u64, Bytes);

/// The pending commands of one kind, by their subject `K`.
#[derive(Default)]
pub struct Pending<K> {
    counts: Mutex<HashMap<K, u32>>,
    applied: Notify,
}

/// Marks a command as pending until dropped.
#[must_use]
pub struct PendingGuard<'a, K: Eq + Hash> {
    pending: &'a Pending<K>,
    key: K,
}

impl<K: Clone + Eq + Hash> Pending<K> {
    /// Registers a pending command.
    pub fn begin(&self, key: K) -> PendingGuard<'_, K> {
        *self.counts.lock().entry(key.clone()).or_default() += 1;
        PendingGuard { pending: self, key }
    }

    /// Whether a command is pending for `key`.
    pub fn is_pending(&self, key: &K) -> bool {
        self.counts.lock().contains_key(key)
    }

    /// Waits until no command is pending for `key`.
    pub async fn wait_applied(&self, key: &K) {
        loop {
            let applied = self.applied.notified();
            tokio::pin!(applied);
            // Register before the check, so that no wakeup is lost.
            applied.as_mut().enable();
            if !self.is_pending(key) {
                return;
            }
            applied.await;
        }
    }
}

impl<K: Eq + Hash> Drop for PendingGuard<'_, K> {
    fn drop(&mut self) {
        let mut counts = self.pending.counts.lock();
        if let Some(count) = counts.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.key);
            }
        }
        drop(counts);
        self.pending.applied.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_request_waits_for_all_pending_commands_on_its_subject() {
        let pending = Pending::default();
        let (first, second) = (pending.begin(7), pending.begin(7));
        let mut open = Box::pin(pending.wait_applied(&7));
        assert!(poll!(&mut open).is_pending());
        assert!(matches!(
            poll!(Box::pin(pending.wait_applied(&8))),
            Poll::Ready(())
        ));
        drop(first);
        assert!(poll!(&mut open).is_pending());
        drop(second);
        assert!(matches!(poll!(&mut open), Poll::Ready(())));
    }
}
