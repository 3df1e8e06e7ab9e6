//! Releases the files that other clients have unlinked. The OM keeps them in case this mount was about to open them.

use std::sync::Arc;

use ozone_macros::boxed_async;
use tokio::sync::{Notify, mpsc, watch};

use crate::cache::inode::table::InodeTable;

use crate::session::release_queue::ReleaseQueue;
use crate::session::sessions::Sessions;

/// Maximum number of files in one request.
const BATCH: usize = 10_000;
/// Maximum number of files that wait for their release.
pub(crate) const CAPACITY: usize = 10 * BATCH;

/// The input of the [`OrphanReleaser`].
///
/// Suppose that a create of mount A is blocked while mount B removes a million files that A has cached. A must keep
/// acknowledging B's changes, so it cannot wait for room. It drops the ids that do not fit, and later announces its open
/// files, as it does to a new leader. The OM then releases all other orphans of A.
pub(crate) struct OrphanQueue {
    ids: mpsc::Sender<u64>,
    overflow: Arc<Notify>,
}

/// The receiving end of an [`OrphanQueue`].
pub(crate) struct DueOrphans {
    ids: mpsc::Receiver<u64>,
    overflow: Arc<Notify>,
}

impl OrphanQueue {
    pub(crate) fn new() -> (Self, DueOrphans) {
        let ((ids, receiver), overflow) = (mpsc::channel(CAPACITY), Arc::<Notify>::default());
        let due = DueOrphans {
            ids: receiver,
            overflow: overflow.clone(),
        };
        (Self { ids, overflow }, due)
    }

    pub(crate) fn push(&self, id: u64) {
        if self.ids.try_send(id).is_err() {
            self.overflow.notify_one();
        }
    }
}

/// Works apart from the renewal of leases: it waits for creates, which may be waiting for this mount's acknowledgement.
pub(crate) struct OrphanReleaser {
    inodes: Arc<InodeTable>,

    sessions: Arc<Sessions>,
    releases: Arc<ReleaseQueue>,
}

#[boxed_async]
impl OrphanReleaser {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,

        sessions: &Arc<Sessions>,
        releases: &Arc<ReleaseQueue>,
    ) -> Self {
        Self {
            inodes: inodes.clone(),

            sessions: sessions.clone(),
            releases: releases.clone(),
        }
    }

    /// Releases the files whose ids arrive in `orphans`, until `stop`.
    pub(crate) async fn run(self, mut orphans: DueOrphans, mut stop: watch::Receiver<bool>) {
        let releasing = async {
            let mut batch = Vec::new();
            while orphans.ids.recv_many(&mut batch, BATCH).await > 0 {
                // A direct release could undo their opens.
                self.sessions.current().wait_earlier_creates().await;
                self.release(std::mem::take(&mut batch)).await;
            }
        };
        let announcing = async {
            loop {
                orphans.overflow.notified().await;
                if let Err(error) = self.sessions.current().announce_open_files().await {
                    tracing::warn!(%error, "removed files are held until the session ends or the leader changes");
                }
            }
        };
        tokio::select! {
            () = releasing => {}
            () = announcing => {}
            _ = stop.changed() => {}
        }
    }

    /// The files that are open by now stay until they are closed.
    async fn release(&self, orphans: Vec<u64>) {
        // Before the table is read: the reply to an earlier lookup can still add an inode, and an open follows.
        let _direct = self.releases.begin_direct(&orphans).await;
        let mut unknown = Vec::new();
        for &id in &orphans {
            match self.inodes.mark_open_at_om(id) {
                Some(inode) => self.releases.push(inode.id),

                None => unknown.push(id),
            }
        }
        if unknown.is_empty() {
            return;
        }
        let (namespace, session) = (self.sessions.namespace(), self.sessions.current());
        if let Err(error) = namespace.release(session.id(), unknown).await {
            tracing::debug!(%error, "removed files are held until the session ends");
        }
    }
}
