//! Delivers FUSE_INTERRUPT to the requests that may wait for another process. Only a
//! [fatal signal](super::abandoned) ends the wait of any other.

use std::sync::Arc;

use dashmap::DashMap;
use fuser::RequestId;
use ozone_macros::boxed_async;
use tokio::sync::Notify;

/// The interruptible requests in progress.
#[derive(Clone, Default)]
pub(super) struct Interrupts(Arc<DashMap<RequestId, Entry>>);

#[derive(Default)]
struct Entry {
    signal: Arc<Notify>,
    /// The encoded request, while the next server could continue it. The kernel does not repeat an interrupt.
    request: Option<Vec<u8>>,
}

/// The registration of one request, removed on drop.
pub(super) struct Interruptible {
    all: Interrupts,
    id: RequestId,
    signal: Arc<Notify>,
}

impl Interrupts {
    /// Must be called before the request's handler returns: fuser repeats an earlier interrupt at that point.
    pub(super) fn register(&self, id: RequestId, request: Option<Vec<u8>>) -> Interruptible {
        let mut entry = self.0.entry(id).or_default();
        entry.request = request;
        let signal = entry.signal.clone();
        Interruptible {
            all: self.clone(),
            id,
            signal,
        }
    }

    pub(super) fn interrupt(&self, id: RequestId) {
        if let Some(mut entry) = self.0.get_mut(&id) {
            entry.request = None;
            entry.signal.notify_one();
        }
    }

    pub(super) fn contains(&self, id: RequestId) -> bool {
        self.0.contains_key(&id)
    }

    /// Returns the requests that the next server could continue.
    pub(super) fn lock_waiters(&self) -> Vec<Vec<u8>> {
        self.0.iter().filter_map(|it| it.request.clone()).collect()
    }
}

#[boxed_async]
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
