//! Write-back with `rights=om`: the OM checks and audits each change by a read, before the mount buffers it. Any other
//! outcome makes the change synchronous, so the OM also words each refusal (docs/guide/permissions.md).
//!
//! Invariant: no queued change alters the rights below a directory that the OM knows. Renames, links and the attributes of
//! directories are therefore never buffered.

use std::sync::Arc;

use bytes::Bytes;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::privileges::has_privileges;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::session::callers::Callers;
use crate::wire::check_access_request::Target;
use crate::wire::{
    CheckAccessRequest, CheckAccessResponse, CheckedRight, CreateRequest, DirRef, InodeKind,
    LookupRequest, PlannedChange, SetAttrRequest,
};
use crate::write_back_queue::WriteBackQueue;

/// Set-uid and set-gid, which the OM may drop.
const PRIVILEGED: u32 = 0o6000;

/// Returns the name under which the OM checks an entry. The key of a directory in an object store ends with a slash.
pub(crate) fn checked_name(dir: &DirRef, name: &[u8], is_directory: bool) -> Bytes {
    let slash: &[u8] = if is_directory && dir.is_object_store() {
        b"/"
    } else {
        b""
    };
    [name, slash].concat().into()
}

/// Asks whether the OM would apply a change exactly as the mount is about to.
pub(crate) struct Approvals {
    queue: Arc<WriteBackQueue>,
    callers: Arc<Callers>,
}

#[boxed_async]
impl Approvals {
    pub(crate) fn new(queue: &Arc<WriteBackQueue>, callers: &Arc<Callers>) -> Arc<Self> {
        Arc::new(Self {
            queue: queue.clone(),
            callers: callers.clone(),
        })
    }

    /// Sends the queued changes on which the rights on an inode depend.
    pub(crate) async fn prepare_check(&self, inode: &Inode) -> Result<()> {
        if inode.is_directory() && !inode.is_create_unanswered() {
            return Ok(());
        }
        self.queue.drain_inode(inode).await
    }

    pub(super) async fn create(
        &self,
        caller: &Caller,
        parent: &Inode,
        request: &CreateRequest,
    ) -> bool {
        let is_plain = match request.kind() {
            InodeKind::Directory => true,
            InodeKind::File | InodeKind::Symlink => request.mode & PRIVILEGED == 0,
            _ => false,
        };
        if !is_plain || self.prepare_check(parent).await.is_err() {
            return false;
        }
        let name = checked_name(
            &parent.children(),
            &request.name,
            request.kind() == InodeKind::Directory,
        );
        let asked = self.ask(
            caller,
            (PlannedChange::Create, CheckedRight::Create),
            parent.children(),
            &name,
        );
        asked.await.is_some_and(|ids| {
            ids.any_owner || (ids.uid == Some(request.uid) && ids.gids.contains(&request.gid))
        })
    }

    /// The approval holds only while `name` refers to `removed`.
    pub(super) async fn unlink(
        &self,
        caller: &Caller,
        parent: &Inode,
        name: &Bytes,
        removed: &Inode,
    ) -> bool {
        let name = &checked_name(&parent.children(), name, removed.is_directory());
        let planned = (PlannedChange::Unlink, CheckedRight::Delete);
        self.prepare_check(removed).await.is_ok()
            && self
                .ask(caller, planned, parent.children(), name)
                .await
                .is_some()
    }

    /// Approves only changes of a file that the OM does not have yet. Its owner may write it if it may create it.
    pub(super) async fn set_attr(
        &self,
        caller: &Caller,
        file: &Inode,
        request: &SetAttrRequest,
    ) -> bool {
        let is_plain = request.set_xattrs.is_empty()
            && request.remove_xattrs.is_empty()
            && !request.accessed
            && request.mode.is_none_or(|mode| mode & PRIVILEGED == 0);
        if !is_plain || !file.is_create_unanswered() || file.is_directory() || has_privileges(file)
        {
            return false;
        }
        let (planned, name) = (
            (PlannedChange::SetAttr, CheckedRight::Create),
            file.reference().name,
        );
        let Some(ids) = self.ask(caller, planned, file.parent(), &name).await else {
            return false;
        };
        let owner = file.with_row(|row| row.uid);
        let keeps_ids = request.uid.is_none_or(|uid| uid == owner)
            && request.gid.is_none_or(|gid| ids.gids.contains(&gid));
        ids.any_owner || (ids.uid == Some(owner) && keeps_ids)
    }

    async fn ask(
        &self,
        caller: &Caller,
        (planned, right): (PlannedChange, CheckedRight),
        dir: DirRef,
        name: &Bytes,
    ) -> Option<CheckAccessResponse> {
        if !self.queue.is_delegated(dir.parent_id) {
            return None;
        }
        let entry = LookupRequest {
            dir: Some(dir),
            name: name.clone(),
            ..Default::default()
        };
        let request = CheckAccessRequest {
            right: right.into(),
            target: Some(Target::Entry(entry)),
            planned: planned.into(),
            guards_of: None,
        };
        let reply = self
            .callers
            .namespace(caller)
            .await
            .check_access(request)
            .await;
        // The OM names no ids for a user that its host does not know.
        reply.ok().filter(|ids| ids.any_owner || ids.uid.is_some())
    }
}
