//! After a restore, nothing that a mount holds is valid. It therefore replaces its whole [`Vfs`] (docs/design/raft.md).

use std::sync::Arc;
use std::time::Duration;

use ozone_macros::boxed_async;
use tokio::sync::watch;

use crate::kernel::KernelCache;
use crate::vfs::Vfs;

/// How long a failed call waits for the next [`Vfs`].
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The [`Vfs`] that receives the kernel's requests.
pub(crate) struct CurrentVfs(watch::Sender<Arc<Vfs>>);

#[boxed_async]
impl CurrentVfs {
    pub(crate) fn new(vfs: Arc<Vfs>) -> Arc<Self> {
        Arc::new(Self(watch::Sender::new(vfs)))
    }

    pub(crate) fn get(&self) -> Arc<Vfs> {
        self.0.borrow().clone()
    }

    /// Completes when the namespace of the present [`Vfs`] has been restored.
    pub(crate) async fn stale(&self) {
        self.get().sessions.client().stale().await;
    }

    /// Waits for a replacement that is due. Precedes a reply of ESTALE, because the kernel repeats a path only once.
    pub(crate) async fn settled(&self) {
        if !self.get().is_stale() {
            return;
        }
        let mut current = self.0.subscribe();
        let replaced = async { current.wait_for(|vfs| !vfs.is_stale()).await.is_ok() };
        // After a timeout, the application gets ESTALE.
        let _ = tokio::time::timeout(REPLACEMENT_TIMEOUT, replaced).await;
    }

    /// Passes all further requests to `next`. The buffered changes of its predecessor fail.
    pub(crate) fn replace(&self, next: Arc<Vfs>, kernel: Arc<dyn KernelCache>) {
        let (old, root) = (self.get(), next.nodes().root);
        next.set_direct_mmap(old.handles.has_direct_mmap());
        next.set_kernel(kernel.clone());
        self.0.send_replace(next);
        kernel.invalidate_attributes(root);
        tokio::task::spawn_blocking(move || kernel.invalidate_all_names());
        tokio::spawn(async move {
            old.invalidator.invalidate_open_files().await;
            old.shutdown().await;
        });
    }
}

impl Vfs {
    fn is_stale(&self) -> bool {
        self.sessions.client().is_stale()
    }
}
