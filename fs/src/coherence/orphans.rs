//! Releases the files that other clients have unlinked. The OM keeps them in case this mount was about to open them.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::cache::inode::table::InodeTable;
use crate::objects::Objects;
use crate::session::release_queue::ReleaseQueue;
use crate::session::sessions::Sessions;

/// Maximum number of files in one request.
const BATCH: usize = 10_000;

/// Works apart from the renewal of leases: it waits for creates, which may be waiting for this mount's acknowledgement.
pub(crate) struct OrphanReleaser {
    inodes: Arc<InodeTable>,
    objects: Arc<Objects>,
    sessions: Arc<Sessions>,
    releases: Arc<ReleaseQueue>,
}

impl OrphanReleaser {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        objects: &Arc<Objects>,
        sessions: &Arc<Sessions>,
        releases: &Arc<ReleaseQueue>,
    ) -> Self {
        Self {
            inodes: inodes.clone(),
            objects: objects.clone(),
            sessions: sessions.clone(),
            releases: releases.clone(),
        }
    }

    /// Releases the files whose ids arrive in `orphans`, until `stop`.
    pub(crate) async fn run(
        self,
        mut orphans: mpsc::UnboundedReceiver<u64>,
        mut stop: watch::Receiver<bool>,
    ) {
        let releasing = async {
            let mut batch = Vec::new();
            while orphans.recv_many(&mut batch, BATCH).await > 0 {
                self.releases.wait_earlier_creates().await;
                self.release(std::mem::take(&mut batch)).await;
            }
        };
        tokio::select! {
            () = releasing => {}
            _ = stop.changed() => {}
        }
    }

    /// The files that are open by now stay until they are closed.
    async fn release(&self, orphans: Vec<u64>) {
        // Before the table is read: the reply to an earlier lookup can still add an inode, and an open follows.
        let _direct = self.releases.begin_direct(&orphans).await;
        let mut unknown = Vec::new();
        for id in orphans {
            match self.inodes.mark_open_at_om(id) {
                Some(inode) => self.releases.push(inode),
                // Released when it is closed.
                None if self.objects.is_open(id) => {}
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
