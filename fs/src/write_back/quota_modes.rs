//! Learns whether a bucket has a quota, and in which scope an inode lies.

use std::sync::Arc;
use std::time::Duration;

use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::names::CachedName;
use crate::session::sessions::Sessions;
use crate::wire::{DirRef, InodeRef, QuotaScope};
use crate::write_back::quotas::Quotas;
use crate::write_back_queue::WriteBackQueue;

/// Longest wait for the answer of the OM.
const MODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Fetches the modes and scopes that [`Quotas`] lacks.
pub(crate) struct QuotaModes {
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    quotas: Arc<Quotas>,
}

#[boxed_async]
impl QuotaModes {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        quotas: &Arc<Quotas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leases: leases.clone(),
            inodes: inodes.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            quotas: quotas.clone(),
        })
    }

    /// Completes the account of an inode. Without an answer, calls go to the OM.
    pub(crate) async fn learn(&self, inode: &Inode) {
        let account = inode.quota_account();
        // Without leases nothing is buffered, and the OM may be unreachable.
        if account.bucket != 0 && !self.quotas.knows(account) && self.leases.alive() {
            inode.set_quota_scope(Box::pin(self.find_scope(inode)).await);
        }
    }

    async fn find_scope(&self, inode: &Inode) -> Option<QuotaScope> {
        if let Some(scope) = self.scope_of_parent(inode) {
            return Some(scope);
        }
        if inode.is_create_unanswered() {
            self.queue.drain().await.ok()?;
        }
        let dir = inode.children();
        let root = DirRef {
            parent_id: dir.bucket_id,
            ..dir
        };
        self.ask(root, Some(inode.reference())).await
    }

    /// Returns the scope of the directory in which leases prove a file to have its only name.
    fn scope_of_parent(&self, file: &Inode) -> Option<QuotaScope> {
        let location = file.reference();
        let parent = self.inodes.peek(location.dir?.parent_id)?;
        // Read first: a later move begins a new epoch.
        let account = parent.quota_account();
        let named = parent.names().lock().find(&location.name, &self.leases);
        let is_inside = named == CachedName::Inode(file.id)
            && !file.is_directory()
            && file.is_leased()
            && file.with_row(|row| row.nlink == 1);
        account
            .scope
            .filter(|_| is_inside && self.quotas.knows(account))
    }

    async fn ask(&self, root: DirRef, inode: Option<InodeRef>) -> Option<QuotaScope> {
        let generation = self.quotas.generation();
        let asked = self.sessions.namespace().quota_mode(root, inode);
        let (mode, scope) = match tokio::time::timeout(MODE_TIMEOUT, asked).await {
            Ok(Ok(reply)) => reply,
            _ => {
                tracing::debug!(bucket = root.bucket_id, "cannot learn the quota mode");
                return None;
            }
        };
        self.quotas
            .learn(root, mode, scope.map(|scope| scope.epoch), generation);
        scope
    }
}
