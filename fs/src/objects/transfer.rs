//! Lets an unlink pass a transfer to the datanodes, which keeps the file's content locked for a whole outage.
//!
//! Writer W holds that lock, and offers a permit during its transfer. Remover R takes the permit instead of the lock,
//! deletes the key, and records that. W takes the permit back before it continues, so it never publishes a removed file.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

/// The transfers of one file's draft.
pub(crate) struct Transfer {
    offer: Semaphore,
    editor: AtomicU32,
    is_unlinked: AtomicBool,
}

impl Transfer {
    pub(super) fn new() -> Self {
        Self {
            offer: Semaphore::new(0),
            editor: AtomicU32::new(0),
            is_unlinked: AtomicBool::new(false),
        }
    }

    /// Runs `work` on a draft of the user `editor`. The caller holds the content's lock, and must not be cancelled.
    pub(crate) async fn run<T>(&self, editor: u32, work: impl Future<Output = T>) -> T {
        self.editor.store(editor, Ordering::Release);
        self.offer.add_permits(1);
        let outcome = work.await;
        if let Ok(permit) = self.offer.acquire().await {
            permit.forget();
        }
        outcome
    }

    /// Waits for a transfer. Returns its editor, and a permit that keeps it from returning.
    pub(crate) async fn hold(&self) -> Option<(u32, SemaphorePermit<'_>)> {
        let permit = self.offer.acquire().await.ok()?;
        Some((self.editor.load(Ordering::Acquire), permit))
    }

    /// Records an unlink. The caller holds the permit or the content's lock.
    pub(crate) fn record_unlink(&self) {
        self.is_unlinked.store(true, Ordering::Release);
    }

    /// Whether the file was unlinked. Needs no lock.
    pub(crate) fn is_unlinked(&self) -> bool {
        self.is_unlinked.load(Ordering::Acquire)
    }
}
