//! The files whose close, or local open, the OM has yet to learn.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::cache::inode::Inode;

/// The input of the task that releases files.
pub(crate) struct ReleaseQueue(mpsc::UnboundedSender<Arc<Inode>>);

impl ReleaseQueue {
    pub(crate) fn new() -> (Self, DueReleases) {
        let (sender, due) = mpsc::unbounded_channel();
        (Self(sender), due)
    }

    pub(crate) fn push(&self, inode: Arc<Inode>) {
        // The send fails only at shutdown, when closing the session releases everything.
        let _ = self.0.send(inode);
    }
}

/// The receiving end of a [`ReleaseQueue`].
pub(crate) type DueReleases = mpsc::UnboundedReceiver<Arc<Inode>>;
