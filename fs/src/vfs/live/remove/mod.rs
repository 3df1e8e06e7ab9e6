//! The calls that remove a name: unlink, rmdir and rename.

mod rename;
mod unlink;

use std::sync::Arc;

use nix::errno::Errno;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::names::CachedName;
use crate::data::flush::Flusher;
use crate::errno::Result;
use crate::kernel::fences::Fences;
use crate::kernel::moves::Moves;
use crate::kernel::own_changes::OwnChanges;
use crate::session::losses::Losses;
use crate::session::requests::Requests;
use crate::write_back::local_opens::LocalOpens;
use crate::write_back::metadata::MetadataWriteBack;
use crate::write_back::quota_modes::QuotaModes;
use crate::write_back_queue::WriteBackQueue;

/// Removes and moves names.
pub(crate) struct Remover {
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    losses: Arc<Losses>,
    requests: Arc<Requests>,
    own_changes: Arc<OwnChanges>,
    fences: Arc<Fences>,
    moves: Arc<Moves>,
    quota_modes: Arc<QuotaModes>,
    local_opens: Arc<LocalOpens>,
    write_back: Arc<MetadataWriteBack>,
    flusher: Arc<Flusher>,
}

impl Remover {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        losses: &Arc<Losses>,
        requests: &Arc<Requests>,
        own_changes: &Arc<OwnChanges>,
        fences: &Arc<Fences>,
        moves: &Arc<Moves>,
        quota_modes: &Arc<QuotaModes>,
        local_opens: &Arc<LocalOpens>,
        write_back: &Arc<MetadataWriteBack>,
        flusher: &Arc<Flusher>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leases: leases.clone(),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            losses: losses.clone(),
            requests: requests.clone(),
            own_changes: own_changes.clone(),
            fences: fences.clone(),
            moves: moves.clone(),
            quota_modes: quota_modes.clone(),
            local_opens: local_opens.clone(),
            write_back: write_back.clone(),
            flusher: flusher.clone(),
        })
    }

    /// Returns the id of the file at `name` if it was finished a moment ago, or 0. The OM must learn of that before the file
    /// loses the name.
    fn finished_at(&self, dir: &Inode, name: &[u8]) -> u64 {
        let cached = dir.names().lock().find(name, &self.leases);
        match cached {
            CachedName::Inode(id) if self.inodes.peek(id).is_some_and(|it| it.is_finished()) => id,
            _ => 0,
        }
    }

    /// Sends the write-back queue before a removal that is not queued. Fails with EIO if that loses a change, which may
    /// be the copy of the file that is to be removed.
    async fn drain_without_loss(&self) -> Result<()> {
        let losses = self.losses.count();
        self.queue.drain().await?;
        match self.losses.count() == losses {
            true => Ok(()),
            false => Err(Errno::EIO.into()),
        }
    }
}
