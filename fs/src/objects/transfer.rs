//! Lets a change of names pass a transfer to or from the datanodes, which keeps the file's content locked for a whole outage.
//!
//! Writer W holds that lock, and makes an offer during its transfer. Remover R takes a pass instead of the lock, deletes
//! the key, and records that. W waits for the end of the pass before it continues, so it never publishes a removed file.
//! If W is cancelled instead, the next holder of the lock waits.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Mutex, MutexGuard, watch};

/// The transfers of one file's draft.
#[derive(Default)]
pub(crate) struct Transfer {
    /// During a transfer, the user that has begun the draft.
    offer: watch::Sender<Option<u32>>,
    pass: Mutex<()>,
    is_unlinked: AtomicBool,
}

/// Keeps the file from being changed or published, like the lock of its content.
pub(crate) type Pass<'t> = MutexGuard<'t, ()>;

struct Offer<'t>(&'t Transfer);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.offer.send_replace(None);
    }
}

impl Transfer {
    /// Runs `work` on a draft of the user `editor`. The caller holds the content's lock.
    pub(crate) async fn run<T>(&self, editor: u32, work: impl Future<Output = T>) -> T {
        self.offer.send_replace(Some(editor));
        let offer = Offer(self);
        let outcome = work.await;
        drop(offer);
        self.await_pass().await;
        outcome
    }

    /// Waits until the current pass, if any, has ended.
    pub(super) async fn await_pass(&self) {
        drop(self.pass.lock().await);
    }

    /// Waits for a transfer. Returns its editor, and a pass. Cancel safe.
    pub(crate) async fn pass(&self) -> (u32, Pass<'_>) {
        let mut offers = self.offer.subscribe();
        loop {
            let pass = self.pass.lock().await;
            let offer = *offers.borrow_and_update();
            if let Some(editor) = offer {
                return (editor, pass);
            }
            drop(pass);
            // Fails only without a sender.
            let _ = offers.changed().await;
        }
    }

    /// Records an unlink. The caller holds a pass or the content's lock.
    pub(crate) fn record_unlink(&self) {
        self.is_unlinked.store(true, Ordering::Release);
    }

    /// Whether this mount has removed or replaced the name. The file is then never published. Needs no lock.
    pub(crate) fn is_unlinked(&self) -> bool {
        self.is_unlinked.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_pass_outlasts_a_cancelled_transfer_and_no_other_is_offered() {
        let transfer = Transfer::default();
        let mut read = Box::pin(transfer.run(7, pending::<()>()));
        assert!(transfer.pass().now_or_never().is_none());
        assert!(read.as_mut().now_or_never().is_none());
        let (editor, pass) = transfer.pass().now_or_never().unwrap();
        assert_eq!(editor, 7);
        drop(read);
        assert!(transfer.await_pass().now_or_never().is_none());
        drop(pass);
        assert!(transfer.await_pass().now_or_never().is_some());
        assert!(transfer.pass().now_or_never().is_none());
    }
}
