//! Queued changes of attributes: mode, owner, times, size, extended attributes and ACLs.

use std::sync::Arc;

use ozone_client::acl::{self, Acl};
use ozone_client::model::{CopiedBits, PosixAcl};
use ozone_client::wire::BUFFERED;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::host::caller::Caller;
use crate::wire::batch_part::Change;
use crate::wire::{InodeKind, InodeRow, Precondition, SetAttrRequest, XAttr};
use crate::write_back::metadata::MetadataWriteBack;
use crate::write_back_queue::part::Part;

/// The OM decides about extended attributes beyond these totals for one inode.
const MAX_XATTRS: usize = 64;
const MAX_XATTR_BYTES: usize = 4 << 10;

#[boxed_async]
impl MetadataWriteBack {
    /// Changes attributes in memory and queues the change. Returns false if it must be synchronous.
    pub(crate) async fn queue_set_attr(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        request: &SetAttrRequest,
    ) -> bool {
        let is_approved = if let Some(approvals) = &self.approvals {
            approvals.set_attr(caller, inode, request).await
        } else {
            !(may_need_privileges(request) && self.callers.is_squashed(caller))
        };
        // The directories of an object store may show the rights of its root.
        let is_shown_below = inode.children().is_object_store() && !inode.is_in_object_store();
        if !is_approved || is_shown_below {
            return false;
        }
        // In a commit, an mtime of 0 means the current time. Buffered data must therefore precede this change.
        if request.mtime_ns == Some(0)
            && inode.has_unqueued_data()
            && !self.content.queue_buffer(inode)
        {
            return false;
        }
        let queued = self.queue.defer_inode(&self.inodes, inode, |queue| {
            if !inode.is_leased() || inode.is_unlinked() || !has_plain_xattrs(request, inode) {
                return None;
            }
            if inode.with_row(|row| request.expected_uid.is_some_and(|uid| uid != row.uid)) {
                return None;
            }
            if inode.with_row(|row| affects_native_entries(request, row)) {
                return None;
            }
            if request
                .size
                .is_some_and(|size| !self.content.prepare_truncation(inode, size))
            {
                return None;
            }
            if !request.accessed {
                self.replies.add_attributes(inode.id, caller.pid);
            }
            let time_ns = self.clock.wall_ns();
            let request = with_times(request, inode, time_ns);
            let mtime_ns = request.mtime_ns.or(request.size.map(|_| time_ns));
            if let (Some(mtime_ns), Some(data)) = (mtime_ns, inode.data_if_any()) {
                data.buffer.lock().set_mtime(mtime_ns);
            }
            let is_last = |last: &&mut Part| {
                last.inode.id == inode.id && last.caller.is_some_and(|c| c.same_user(caller))
            };
            if let Some(last) = queue.last_mut().filter(is_last)
                && merge(last, &request, time_ns)
            {
                inode.amend_queued_change(|row| change(row, &request, time_ns));
                queue.record_last();
                return Some(());
            }
            let precondition = request.size.map(|_| Precondition {
                content_token: BUFFERED,
                ..Default::default()
            });
            match request.size {
                Some(_) => inode.apply_queued_truncation(|row| change(row, &request, time_ns)),
                None => inode.apply_queued_change(|row| change(row, &request, time_ns)),
            }
            let change = Change::SetAttr(request);
            let mut part = Part::new(Some(*caller), inode.clone(), change, time_ns, &self.leases);
            part.change.precondition = precondition;
            queue.push(part);
            Some(())
        });
        queued.is_some()
    }
}

fn may_need_privileges(request: &SetAttrRequest) -> bool {
    request.uid.or(request.gid).or(request.mode).is_some()
        || !request.set_xattrs.is_empty()
        || changes_acl(request)
}

fn changes_acl(request: &SetAttrRequest) -> bool {
    let set = request.set_xattrs.iter().map(|xattr| &xattr.name);
    set.chain(&request.remove_xattrs)
        .any(|name| acl::is_acl(name))
}

/// Whether the OM will accept the request's changes of ACLs, and derive nothing else from them. It merges them with
/// native entries, and with the rights that a directory takes from its parent or from the bucket of an object store.
fn has_plain_acls(request: &SetAttrRequest, inode: &Inode) -> bool {
    if !changes_acl(request) {
        return true;
    }
    let is_object = inode.is_in_object_store() || inode.children().is_object_store();
    inode.with_row(|row| {
        let is_valid = |xattr: &XAttr| {
            Acl::parse(&xattr.value).is_some()
                && (xattr.name == acl::ACCESS || row.kind() == InodeKind::Directory)
        };
        let mut acls = request.set_xattrs.iter().filter(|it| acl::is_acl(&it.name));
        !is_object && row.acls.is_empty() && !row.follows_parent && acls.all(is_valid)
    })
}

/// Whether the OM derives new permissions from the native entries of `row`. Its result depends on its layout, and on the order
/// of chown and chmod, which [`merge`] does not keep.
fn affects_native_entries(request: &SetAttrRequest, row: &InodeRow) -> bool {
    let changes_bits = request
        .mode
        .is_some_and(|mode| (mode ^ row.mode) & 0o077 != 0);
    let changes_group = request.gid.is_some_and(|gid| gid != row.gid);
    (changes_bits || changes_group) && row.acls.iter().any(|entry| !entry.is_default)
}

/// Adds `request` to the queued change `last` of the same inode, if both set only times, owner and permissions. `tar`
/// and `cp -p` make three such calls for each file.
fn merge(last: &mut Part, request: &SetAttrRequest, time_ns: u64) -> bool {
    let is_simple = |r: &SetAttrRequest| {
        // The OM's rules for set-user-id and set-group-id depend on the order of chown and chmod.
        let special = r.mode.is_some_and(|mode| mode & 0o6000 != 0);
        let xattrs = r.set_xattrs.len() + r.remove_xattrs.len();
        r.size.is_none() && !r.accessed && xattrs == 0 && !special
    };
    let Some(Change::SetAttr(earlier)) = &mut last.change.change else {
        return false;
    };
    // A mode can have a lasting effect: it detaches a directory from the rights of its parent, for example.
    let replaces_mode = earlier.mode.zip(request.mode).is_some_and(|(a, b)| a != b);
    if !is_simple(earlier) || !is_simple(request) || replaces_mode {
        return false;
    }
    if request.uid.is_some() {
        (earlier.uid, earlier.owner_name) = (request.uid, request.owner_name.clone());
    }
    earlier.mode = request.mode.or(earlier.mode);
    earlier.gid = request.gid.or(earlier.gid);
    earlier.atime_ns = request.atime_ns.or(earlier.atime_ns);
    earlier.mtime_ns = request.mtime_ns.or(earlier.mtime_ns);
    last.change.time_ns = time_ns;
    true
}

/// Whether the OM will accept the request's changes of extended attributes, and store them as [`change`] does.
fn has_plain_xattrs(request: &SetAttrRequest, inode: &Inode) -> bool {
    let (set, removed) = (&request.set_xattrs, &request.remove_xattrs);
    has_plain_acls(request, inode)
        && inode.with_row(|row| {
            let all = || row.xattrs.iter().chain(set);
            let bytes: usize = all().map(|x| x.name.len() + x.value.len()).sum();
            let fits = set.is_empty() || (all().count() <= MAX_XATTRS && bytes <= MAX_XATTR_BYTES);
            let exists = |name| row.xattrs.iter().any(|xattr| xattr.name == name);
            fits && removed.iter().all(exists)
        })
}

/// Fills in the location, and resolves requests for the current time to `now`.
fn with_times(request: &SetAttrRequest, inode: &Inode, now: u64) -> SetAttrRequest {
    SetAttrRequest {
        r#ref: Some(inode.reference()),
        atime_ns: request.atime_ns.or(request.atime_now.then_some(now)),
        mtime_ns: request.mtime_ns.or(request.mtime_now.then_some(now)),
        atime_now: false,
        mtime_now: false,
        // The delegation keeps other clients from changing the owner.
        expected_uid: None,
        ..request.clone()
    }
}

/// Applies `request` to a row, as the OM will.
fn change(row: &mut InodeRow, request: &SetAttrRequest, time_ns: u64) {
    if request.accessed {
        row.atime_ns = time_ns;
        return;
    }
    if let Some(mode) = request.mode {
        row.chmod(mode, CopiedBits::Revoked);
    }
    row.uid = request.uid.unwrap_or(row.uid);
    row.gid = request.gid.unwrap_or(row.gid);
    let is_replaced = |name| request.set_xattrs.iter().any(|xattr| xattr.name == name);
    row.xattrs
        .retain(|x| !request.remove_xattrs.contains(&x.name) && !is_replaced(x.name.clone()));
    for xattr in &request.set_xattrs {
        let is_access = xattr.name == acl::ACCESS;
        match is_access.then(|| Acl::parse(&xattr.value)).flatten() {
            Some(acl) => row.set_access_acl(&acl),
            None => row.xattrs.push(xattr.clone()),
        }
    }
    if let Some(size) = request.size {
        row.allocated = row.allocated.min(size);
        if size <= row.size {
            row.preallocated = row.preallocated.min(size);
        }
        (row.size, row.mtime_ns) = (size, time_ns);
    }
    row.atime_ns = request.atime_ns.unwrap_or(row.atime_ns);
    row.mtime_ns = request.mtime_ns.unwrap_or(row.mtime_ns);
    row.ctime_ns = time_ns;
}
