//! A request for immediate work, which a component sends to a task of a higher layer.

use tokio::sync::watch;

/// Counts the requests. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trigger(watch::Sender<u64>);

impl Trigger {
    /// Wakes all subscribers.
    pub(crate) fn fire(&self) {
        self.0.send_modify(|count| *count += 1);
    }

    pub(crate) fn count(&self) -> u64 {
        *self.0.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }
}
