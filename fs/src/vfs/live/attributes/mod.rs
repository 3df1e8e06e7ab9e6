//! setattr: chmod, chown, utimens and truncate.

pub mod atime;
pub mod xattr;

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;

use crate::cache::attr::AttrReply;
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::vfs::{Caller, Vfs};
use crate::wire::{InodeKind, InodeRef, InodeRow, SetAttrRequest};

const SUID: u32 = 0o4000;
const SGID: u32 = 0o2000;
const GROUP_EXEC: u32 = 0o0010;
/// The extended attribute that gives an executable its capabilities.
const CAPABILITY: &[u8] = b"security.capability";

/// A time to set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Time {
    /// The time at which the change is made.
    Now,
    /// Nanoseconds since 1970, negative before.
    At(i64),
}

/// The attributes that setattr changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Changes {
    /// Permission bits.
    pub mode: Option<u32>,
    /// Owner.
    pub uid: Option<u32>,
    /// Group.
    pub gid: Option<u32>,
    /// Size in bytes.
    pub size: Option<u64>,
    /// Last access.
    pub atime: Option<Time>,
    /// Last change of content.
    pub mtime: Option<Time>,
    /// Whether the change clears set-user-id, set-group-id and capabilities (`FATTR_KILL_SUIDGID`).
    pub kill_privileges: bool,
}

impl Vfs {
    /// Changes attributes atomically.
    pub(crate) async fn live_set_attr(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        changes: Changes,
    ) -> Result<AttrReply> {
        let inode = self.inodes.get(ino)?;
        // The kernel sends an empty change for chown(-1, -1), without checking the caller.
        let empty = changes == Changes::default();
        let kills = changes.kill_privileges
            || (empty && (caller.uid == 0 || inode.with_row(|row| row.uid == caller.uid)));
        if kills || changes.size.is_some() {
            // The new mode is computed from the cached row, which must be current.
            self.revalidate(&inode).await?;
        }
        let mut request = request(&changes)?;
        if kills && changes.mode.is_none() {
            let outsider = self.is_outside_sgid_group(caller, &inode).await;
            inode.with_row(|row| drop_privileges(&mut request, row, outsider));
        }
        if let Some(uid) = request.uid {
            request.owner_name = self.callers.name(uid).await;
        }
        if changes.size.is_some() {
            request.locking_session = self.locking_session(inode.id).await?;
        }
        self.write_back.wait_for_room().await;
        if self.queue_set_attr(caller, &inode, &request) {
            if let Some(size) = changes.size {
                inode.kernel_shrank(size);
                self.await_pages(&inode).await;
            }
            return Ok(self.attr_reply(&inode));
        }
        if changes.size.is_some() || changes.mtime.is_some() {
            // A later commit of buffered data would override this change.
            self.write_out(&inode).await;
        }
        let resized = changes.size.is_some();
        if resized {
            request.locking_session = self.locking_session(inode.id).await?;
            self.detach_backing_file(&inode).await;
        }
        self.apply(caller, &inode, request).await?;
        if resized {
            self.sync_backing_file(&inode).await;
            self.await_pages(&inode).await;
        }
        Ok(self.attr_reply(&inode))
    }

    /// Sends a setattr request for the inode's current location, and caches the reply.
    pub(crate) async fn apply(
        &self,
        caller: &Caller,
        inode: &Inode,
        request: SetAttrRequest,
    ) -> Result<()> {
        let resized = request.size;
        let call = |location: InodeRef| {
            let request = SetAttrRequest {
                r#ref: Some(location),
                ..request.clone()
            };
            self.drain_and_call(caller, move |ns| {
                let request = request.clone();
                async move { ns.set_attr(request).await }
            })
        };
        let issued = inode.request_epoch();
        let change = self.changing_inode(inode);
        let found = self.call_with_location(inode, call).await;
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
        self.drain_inode(inode).await
    }

    /// Clears suid, sgid and capabilities before a write.
    pub(crate) async fn kill_privileges(&self, caller: &Caller, inode: &Inode) -> Result<()> {
        if !has_privileges(inode) {
            return Ok(());
        }
        self.revalidate(inode).await?;
        let outsider = self.is_outside_sgid_group(caller, inode).await;
        let mut request = SetAttrRequest::default();
        if inode.with_row(|row| drop_privileges(&mut request, row, outsider)) {
            self.apply(caller, inode, request).await?;
            // After a write, the kernel refreshes size and times, but not the mode.
            self.invalidate_kernel_attributes(inode);
        }
        Ok(())
    }

    /// Whether the inode has set-group-id, and the caller is neither root nor in its group.
    pub(crate) async fn is_outside_sgid_group(&self, caller: &Caller, inode: &Inode) -> bool {
        let (mode, gid) = inode.with_row(|row| (row.mode, row.gid));
        mode & SGID != 0
            && caller.uid != 0
            && caller.gid != gid
            && !caller.groups().await.contains(&gid)
    }

    /// Invalidates the kernel's attributes of an inode. It waits for no page.
    pub(crate) fn invalidate_kernel_attributes(&self, inode: &Inode) {
        if let Some(kernel) = self.kernel.get() {
            kernel.invalidate_attributes(inode.id);
        }
    }

    /// Clears only the capabilities, which any write does, even by root.
    pub(crate) async fn kill_capabilities(&self, caller: &Caller, inode: &Inode) -> Result<()> {
        if !has_capabilities(inode) {
            return Ok(());
        }
        self.revalidate(inode).await?;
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

/// Whether a write by a user other than root may clear privileges of the file.
pub(crate) fn has_privileges(inode: &Inode) -> bool {
    inode.with_row(|row| drop_privileges(&mut SetAttrRequest::default(), row, true))
}

pub(crate) fn has_capabilities(inode: &Inode) -> bool {
    inode.with_row(|row| row.xattrs.iter().any(|x| x.name == CAPABILITY))
}

/// Extends `request` to clear the file's privileges, and returns whether it has any. Set-group-id without group
/// execution is cleared only by an `outsider` to the file's group.
fn drop_privileges(request: &mut SetAttrRequest, row: &InodeRow, outsider: bool) -> bool {
    if row.kind() == InodeKind::Directory {
        return false;
    }
    let mut mode = row.mode & !SUID;
    if mode & GROUP_EXEC != 0 || outsider {
        mode &= !SGID;
    }
    if mode != row.mode {
        request.mode = Some(mode);
    }
    let capable = row.xattrs.iter().find(|x| x.name == CAPABILITY);
    request
        .remove_xattrs
        .extend(capable.map(|x| x.name.clone()));
    mode != row.mode || capable.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::XAttr;

    fn dropped(kind: InodeKind, mode: u32) -> Option<u32> {
        let mut request = SetAttrRequest::default();
        let row = InodeRow {
            kind: kind.into(),
            mode,
            ..Default::default()
        };
        drop_privileges(&mut request, &row, false);
        request.mode
    }

    #[test]
    fn privileges_are_cleared_as_on_ext4() {
        assert_eq!(dropped(InodeKind::File, 0o6755), Some(0o755));
        assert_eq!(dropped(InodeKind::File, 0o4644), Some(0o644));
        // Without group execution sgid meant mandatory locking, and stays.
        assert_eq!(dropped(InodeKind::File, 0o2644), None);
        assert_eq!(dropped(InodeKind::File, 0o755), None);
        assert_eq!(dropped(InodeKind::Fifo, 0o6755), Some(0o755));
        assert_eq!(dropped(InodeKind::Directory, 0o6755), None);
    }

    #[test]
    fn capabilities_are_cleared_with_privileges() {
        let capability = XAttr {
            name: Bytes::from_static(CAPABILITY),
            value: Bytes::from_static(b"x"),
        };
        let row = InodeRow {
            kind: InodeKind::File.into(),
            xattrs: vec![capability],
            ..Default::default()
        };
        let mut request = SetAttrRequest::default();
        assert!(drop_privileges(&mut request, &row, false));
        assert_eq!(request.remove_xattrs, [CAPABILITY]);
        assert_eq!(request.mode, None);
    }
}
