//! The OM's demand to drop the unsent writes of a file (docs/design/caching.md).

use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use tokio::sync::Notify;

use crate::errno::Result;

/// Fails the flushes of one file while they wait for datanodes.
#[derive(Default)]
pub(crate) struct Forfeiture {
    is_due: AtomicBool,
    begun: Notify,
}

impl Forfeiture {
    pub(crate) fn begin(&self) {
        self.is_due.store(true, Ordering::SeqCst);
        self.begun.notify_waiters();
    }

    pub(crate) fn end(&self) {
        self.is_due.store(false, Ordering::SeqCst);
    }

    /// Cancels `work` with EIO if the writes are forfeited. It must not commit: the OM could apply that later.
    pub(crate) async fn cancels<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let begun = self.begun.notified();
        if self.is_due.load(Ordering::SeqCst) {
            return Err(Errno::EIO.into());
        }
        tokio::select! {
            biased;
            outcome = work => outcome,
            () = begun => Err(Errno::EIO.into()),
        }
    }
}
