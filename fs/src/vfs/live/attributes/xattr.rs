//! Extended attributes.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::acl::{self, Acl};
use ozone_macros::boxed_async;

use crate::cache::implied;
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::host::processes::CAP_FOWNER;
use crate::vfs::live::attributes::Attributes;
use crate::wire::{SetAttrRequest, XAttr};

/// The kernel reads an attribute of this namespace before every write.
const SECURITY: &[u8] = b"security.";
/// Only root sees the attributes of this namespace.
const TRUSTED: &[u8] = b"trusted.";
/// The supported namespaces. In `system.`, only the two POSIX ACLs are supported.
const NAMESPACES: [&[u8]; 3] = [b"user.", TRUSTED, SECURITY];

#[boxed_async]
impl Attributes {
    /// Fails with ENODATA if the attribute does not exist.
    pub(crate) async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        let inode = self.inodes.get(ino)?;
        check(name)?;
        // The row of an open file is recent enough for the kernel's check before each write.
        if !(name.starts_with(SECURITY) && inode.is_open()) {
            self.requests.revalidate_metadata(&inode).await?;
        }
        if name == acl::ACCESS
            && let Some(row) = implied::reflected(&self.inodes, &inode)
        {
            let found = row.xattrs.into_iter().find(|it| it.name == name);
            return Ok(found.ok_or(Errno::ENODATA)?.value);
        }
        if name.starts_with(b"user.") && inode.with_row(|row| row.withholds_xattrs) {
            return Err(Errno::EACCES.into());
        }
        value(&inode, name).ok_or_else(|| Errno::ENODATA.into())
    }

    pub(crate) async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>> {
        let inode = self.inodes.get(ino)?;
        self.requests.revalidate_metadata(&inode).await?;
        Ok(inode.with_row(|row| row.xattrs.clone()))
    }

    /// Sets an attribute; `flags` are those of setxattr(2).
    pub(crate) async fn set_xattr(
        &self,
        caller: &Caller,
        ino: u64,
        xattr: XAttr,
        flags: i32,
    ) -> Result<()> {
        let inode = self.inodes.get(ino)?;
        check(&xattr.name)?;
        let expected_uid = match acl::is_acl(&xattr.name) {
            true => self.confirm_owner(caller, &inode, CAP_FOWNER).await?,
            false => None,
        };
        if xattr.name == acl::ACCESS {
            return self
                .set_access_acl(caller, &inode, xattr, expected_uid)
                .await;
        }
        if flags != 0 {
            self.requests.revalidate_metadata(&inode).await?;
            match (value(&inode, &xattr.name), flags) {
                (Some(_), libc::XATTR_CREATE) => return Err(Errno::EEXIST.into()),
                (None, libc::XATTR_REPLACE) => return Err(Errno::ENODATA.into()),
                _ => {}
            }
        }
        let request = SetAttrRequest {
            set_xattrs: vec![xattr],
            expected_uid,
            ..Default::default()
        };
        self.queue_or_apply(caller, &inode, request).await
    }

    async fn queue_or_apply(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        request: SetAttrRequest,
    ) -> Result<()> {
        self.write_back.acquire_inode(inode).await;
        self.queue.wait_for_room().await;
        match self
            .write_back
            .queue_set_attr(caller, inode, &request)
            .await
        {
            true => Ok(()),
            false => self.apply(caller, inode, request).await,
        }
    }

    /// Sets the access ACL. As chmod(2) does, it clears set-group-id if the caller is not in the file's group.
    async fn set_access_acl(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        xattr: XAttr,
        expected_uid: Option<u32>,
    ) -> Result<()> {
        let parsed = Acl::parse(&xattr.value).ok_or(Errno::EINVAL)?;
        self.requests.revalidate_metadata(inode).await?;
        let mut special = inode.with_row(|row| row.mode & !0o777);
        // A process that the mount cannot see may have more groups than its user. Only a program loses the bit in doubt.
        let is_program = !inode.is_directory() && parsed.mode() & libc::S_IXGRP != 0;
        if self.is_outside_sgid_group(caller, inode).await
            && (is_program || caller.process_groups().await.is_some())
        {
            special &= !libc::S_ISGID;
        }
        let mut request = SetAttrRequest {
            mode: Some(special | parsed.mode()),
            expected_uid,
            ..Default::default()
        };
        // `cp -p` and `mv` set the mode of every file by a minimal ACL: it is buffered like a chmod.
        let is_chmod = parsed.is_minimal() && value(inode, acl::ACCESS).is_none();
        if is_chmod
            && self
                .write_back
                .queue_set_attr(caller, inode, &request)
                .await
        {
            return Ok(());
        }
        request.set_xattrs.push(xattr);
        self.queue_or_apply(caller, inode, request).await
    }

    /// Fails with ENODATA if the attribute does not exist, unless it is an ACL.
    pub(crate) async fn remove_xattr(&self, caller: &Caller, ino: u64, name: Bytes) -> Result<()> {
        let inode = self.inodes.get(ino)?;
        check(&name)?;
        if acl::is_acl(&name) && inode.is_leased() && value(&inode, &name).is_none() {
            return Ok(());
        }
        let expected_uid = match acl::is_acl(&name) {
            true => self.confirm_owner(caller, &inode, CAP_FOWNER).await?,
            false => None,
        };
        let request = SetAttrRequest {
            remove_xattrs: vec![name],
            expected_uid,
            ..Default::default()
        };
        self.queue_or_apply(caller, &inode, request).await
    }
}

/// Encodes the reply to listxattr(2). The kernel protects the values in `trusted.`, but does not filter the names.
pub(crate) fn visible_names(caller: &Caller, xattrs: &[XAttr]) -> Bytes {
    xattrs
        .iter()
        .filter(|xattr| caller.uid == 0 || !xattr.name.starts_with(TRUSTED))
        .flat_map(|xattr| xattr.name.iter().copied().chain([0]))
        .collect()
}

/// Fails for a name outside of the supported namespaces.
pub(crate) fn check(name: &[u8]) -> Result<()> {
    let rest = NAMESPACES
        .iter()
        .find_map(|prefix| name.strip_prefix(*prefix));
    match rest {
        Some(b"") => Err(Errno::EINVAL.into()),
        Some(_) => Ok(()),
        None if acl::is_acl(name) => Ok(()),
        None => Err(Errno::EOPNOTSUPP.into()),
    }
}

fn value(inode: &Inode, name: &[u8]) -> Option<Bytes> {
    inode.with_row(|row| {
        row.xattrs
            .iter()
            .find(|x| x.name == name)
            .map(|x| x.value.clone())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_namespaces_of_ext4_are_supported() {
        for kept in ["user.a", "trusted.overlay.opaque", "security.capability"] {
            check(kept.as_bytes()).unwrap();
        }
        assert!(check(b"user.").unwrap_err().is(Errno::EINVAL));
        for refused in ["bogus.b", "system.nfs4_acl", "user", "User.a", ""] {
            let error = check(refused.as_bytes()).unwrap_err();
            assert!(error.is(Errno::EOPNOTSUPP), "{refused}");
        }
    }
}
