//! Delivers FUSE_INTERRUPT to the requests that may wait for another process. Only a
//! [fatal signal](super::abandoned) ends the wait of any other.

use std::sync::Arc;

use dashmap::DashMap;
use fuser::RequestId;
use tokio::sync::Notify;

/// The interruptible requests in progress.
#[derive(Clone, Default)]
pub(super) struct Interrupts(Arc<DashMap<RequestId, Arc<Notify>>>);

/// The registration of one request, removed on drop.
pub(super) struct Interruptible {
    all: Interrupts,
    id: RequestId,
    signal: Arc<Notify>,
}

impl Interrupts {
    /// Must be called before the request's handler returns: fuser repeats an earlier interrupt at that point.
    pub(super) fn register(&self, id: RequestId) -> Interruptible {
        let signal = self.0.entry(id).or_default().clone();
        Interruptible {
            all: self.clone(),
            id,
            signal,
        }
    }

    pub(super) fn interrupt(&self, id: RequestId) {
        if let Some(signal) = self.0.get(&id) {
            signal.notify_one();
        }
    }
}

impl Interruptible {
    /// Completes when the calling thread has a signal to handle.
    pub(super) async fn interrupted(&self) {
        self.signal.notified().await;
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        self.all.0.remove(&self.id);
    }
}
