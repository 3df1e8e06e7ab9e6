//! setattr: chmod, chown, utimens and truncate.

mod atime;
pub(crate) mod xattr;

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::model::grants::NO_BYTES;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::cache::inode::privileges::{
    CAPABILITY, SGID, drop_privileges, has_capabilities, has_privileges,
};
use crate::cache::inode::table::InodeTable;
use crate::data::flush::Flusher;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::host::processes::{self, CAP_CHOWN, CAP_FOWNER};
use crate::kernel::entries::Entries;
use crate::kernel::invalidator::Invalidator;
use crate::kernel::own_changes::OwnChanges;
use crate::locks::LockManager;
use crate::session::callers::Callers;
use crate::session::requests::Requests;
use crate::settings::Settings;
use crate::vfs::arguments::{Changes, Time};
use crate::wire::{InodeRef, SetAttrRequest};
use crate::write_back::metadata::MetadataWriteBack;
use crate::write_back_queue::WriteBackQueue;

/// Changes attributes, and serves extended attributes.
pub(crate) struct Attributes {
    relatime: bool,
    inodes: Arc<InodeTable>,
    queue: Arc<WriteBackQueue>,
    callers: Arc<Callers>,
    invalidator: Arc<Invalidator>,
    entries: Arc<Entries>,
    requests: Arc<Requests>,
    own_changes: Arc<OwnChanges>,
    write_back: Arc<MetadataWriteBack>,
    flusher: Arc<Flusher>,
    lock_manager: Arc<LockManager>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Attributes {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        inodes: &Arc<InodeTable>,
        queue: &Arc<WriteBackQueue>,
        callers: &Arc<Callers>,
        invalidator: &Arc<Invalidator>,
        entries: &Arc<Entries>,
        requests: &Arc<Requests>,
        own_changes: &Arc<OwnChanges>,
        write_back: &Arc<MetadataWriteBack>,
        flusher: &Arc<Flusher>,
        lock_manager: &Arc<LockManager>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            relatime: settings.relatime,
            inodes: inodes.clone(),
            queue: queue.clone(),
            callers: callers.clone(),
            invalidator: invalidator.clone(),
            entries: entries.clone(),
            requests: requests.clone(),
            own_changes: own_changes.clone(),
            write_back: write_back.clone(),
            flusher: flusher.clone(),
            lock_manager: lock_manager.clone(),
            clock: clock.clone(),
        })
    }

    /// Changes attributes atomically. `file` is the handle of an ftruncate.
    pub(super) async fn set_attr(
        &self,
        caller: &Caller,
        ino: u64,
        file: Option<&FileHandle>,
        changes: Changes,
    ) -> Result<AttrReply> {
        let inode = self.inodes.get(ino)?;
        // The kernel sends an empty change for chown(-1, -1), without checking the caller.
        let empty = changes == Changes::default();
        let kills = changes.kill_privileges
            || (empty && (caller.uid == 0 || inode.with_row(|row| row.uid == caller.uid)));
        // The new mode is computed from the cached row, which must be current.
        if changes.size.is_some() {
            self.requests.revalidate(&inode).await?;
        } else if kills {
            self.requests.revalidate_metadata(&inode).await?;
        }
        let mut request = request(&changes)?;
        let capabilities = needed_capabilities(&request);
        if capabilities != 0 {
            request.expected_uid = self.confirm_owner(caller, &inode, capabilities).await?;
        }
        if let Some(data) = inode.data_if_any().filter(|_| changes.size.is_some()) {
            // The kernel admits no truncation between the parts of an append, and the end moves out of its range.
            data.delegation.lock().end_append();
        }
        let truncation = match changes.size {
            Some(size) => self.invalidator.begin_truncation(&inode, size).await,
            None => None,
        };
        if kills && changes.mode.is_none() {
            let outsider = self.is_outside_sgid_group(caller, &inode).await;
            inode.with_row(|row| drop_privileges(&mut request, row, outsider));
        }
        if let Some(uid) = request.uid {
            request.owner_name = self.callers.name(uid).await?;
        }
        if changes.size.is_some() {
            request.locking_session = self.lock_manager.locking_session(inode.id).await?;
        }
        self.write_back.acquire_inode(&inode).await;
        self.queue.wait_for_room().await;
        file.map_or(Ok(()), FileHandle::check_not_evicted)?;
        // An emptied file lacks none of the writes that an eviction has dropped.
        let obsolete = match changes.size {
            Some(0) => inode.failures_at_eviction(),
            _ => 0,
        };
        if self
            .write_back
            .queue_set_attr(caller, &inode, &request)
            .await
        {
            if let Some(size) = changes.size {
                inode.dismiss_failures(obsolete);
                inode.kernel_shrank(size);
                drop(truncation);
                inode.await_pages().await;
            }
            return Ok(self.entries.changed_attr_reply(&inode));
        }
        let may_lock = request.mode.is_some_and(|mode| mode & 0o222 == 0);
        if changes.size.is_some() || changes.mtime.is_some() || may_lock {
            // A later commit of buffered data would override this change, or meet an object lock.
            self.flusher.write_out(&inode).await;
        }
        if changes.size.is_some() {
            request.locking_session = match file {
                Some(file) => self.requests.session_for(file).await?,
                None => self.lock_manager.locking_session(inode.id).await?,
            };
            let _resize = self.invalidator.begin_resize(caller, &inode).await;
            self.apply(caller, &inode, request).await?;
            inode.dismiss_failures(obsolete);
            drop(truncation);
            inode.await_pages().await;
        } else {
            self.apply(caller, &inode, request).await?;
            if changes.uid.is_some() {
                inode.owner_was_set();
            }
        }
        Ok(self.entries.changed_attr_reply(&inode))
    }

    /// Precedes a change that only the owner, or a holder of `capabilities`, may make. Another host may have given the inode
    /// away since the kernel cached it. Returns the uid that must still own the inode when the change takes effect.
    async fn confirm_owner(
        &self,
        caller: &Caller,
        inode: &Inode,
        capabilities: u64,
    ) -> Result<Option<u32>> {
        if caller.uid == 0 {
            return Ok(None);
        }
        if !inode.is_leased() {
            self.requests.refresh_bytes(inode, NO_BYTES).await?;
        }
        if inode.with_row(|row| row.uid == caller.uid) {
            return Ok(Some(caller.uid));
        }
        if inode.may_be_former_owner(caller.uid)
            && !processes::is_capable(caller.pid, capabilities).await
        {
            return Err(Errno::EPERM.into());
        }
        Ok(None)
    }

    /// Sends a setattr request for the inode's current location, and caches the reply.
    async fn apply(&self, caller: &Caller, inode: &Inode, request: SetAttrRequest) -> Result<()> {
        let resized = request.size;
        let call = |location: InodeRef| {
            let request = SetAttrRequest {
                r#ref: Some(location),
                ..request.clone()
            };
            self.requests.drain_and_call(caller, move |ns| {
                let request = request.clone();
                async move { ns.set_attr(request).await }
            })
        };
        let issued = inode.request_epoch();
        let change = self.own_changes.changing_inode(inode, caller.pid);
        let found = Box::pin(self.requests.call_with_location(inode, call)).await;
        change.record_outcome(&found);
        let found = found?;
        let version = found.row.as_ref().map(|row| row.data_version);
        inode.update_from_change(found, issued);
        if let Some(size) = resized {
            inode.kernel_shrank(size);
        }
        match resized {
            // An empty file has no pages that could be stale.
            Some(0) => inode.set_cached(version),
            Some(_) => inode.set_cached(None),
            None => {}
        }
        // If a background commit has started meanwhile, the cached row lacks the change until that commit completes.
        self.queue.drain_inode(inode).await
    }

    /// Clears suid, sgid and capabilities before a write.
    pub(super) async fn kill_privileges(&self, caller: &Caller, inode: &Inode) -> Result<()> {
        if !has_privileges(inode) {
            return Ok(());
        }
        self.requests.revalidate(inode).await?;
        let outsider = self.is_outside_sgid_group(caller, inode).await;
        let mut request = SetAttrRequest::default();
        if inode.with_row(|row| drop_privileges(&mut request, row, outsider)) {
            self.apply(caller, inode, request).await?;
            // After a write, the kernel refreshes size and times, but not the mode.
            self.invalidator.invalidate_attributes(inode);
        }
        Ok(())
    }

    /// Whether the inode has set-group-id, and the caller is neither root nor in its group.
    async fn is_outside_sgid_group(&self, caller: &Caller, inode: &Inode) -> bool {
        let (mode, gid) = inode.with_row(|row| (row.mode, row.gid));
        mode & SGID != 0
            && caller.uid != 0
            && caller.gid != gid
            && !caller.groups().await.is_ok_and(|it| it.contains(&gid))
    }

    /// Clears only the capabilities, which any write does, even by root.
    pub(super) async fn kill_capabilities(&self, caller: &Caller, inode: &Inode) -> Result<()> {
        if !has_capabilities(inode) {
            return Ok(());
        }
        self.requests.revalidate(inode).await?;
        if !has_capabilities(inode) {
            return Ok(());
        }
        let request = SetAttrRequest {
            remove_xattrs: vec![Bytes::from_static(CAPABILITY)],
            ..Default::default()
        };
        self.apply(caller, inode, request).await
    }
}

/// Returns the capabilities that the request needs if its caller is not the owner.
fn needed_capabilities(request: &SetAttrRequest) -> u64 {
    let mut needed = 0;
    if request.uid.or(request.gid).is_some() {
        needed |= CAP_CHOWN;
    }
    if request.mode.is_some() || request.atime_ns.or(request.mtime_ns).is_some() {
        needed |= CAP_FOWNER;
    }
    needed
}

fn request(changes: &Changes) -> Result<SetAttrRequest> {
    if changes
        .size
        .is_some_and(|size| i64::try_from(size).is_err())
    {
        return Err(Errno::EFBIG.into());
    }
    let at = |time: Option<Time>| match time {
        Some(Time::At(ns)) => Some(ns.cast_unsigned()),
        _ => None,
    };
    Ok(SetAttrRequest {
        mode: changes.mode,
        uid: changes.uid,
        gid: changes.gid,
        size: changes.size,
        atime_ns: at(changes.atime),
        mtime_ns: at(changes.mtime),
        atime_now: changes.atime == Some(Time::Now),
        mtime_now: changes.mtime == Some(Time::Now),
        ..Default::default()
    })
}
