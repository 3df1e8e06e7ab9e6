//! `-o rights=om`: the OM decides about each call instead of the kernel (docs/guide/permissions.md).
//!
//! A change goes to the OM at once, under its caller's name, or is [approved](crate::write_back::approvals) there before
//! it is buffered. A call that the mount could serve from its cache asks first.
//! The kernel caches no name, so that it cannot walk a path for one user with the rights of another.

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::inode_numbers::MASK_XATTR;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::vfs::Vfs;
use crate::vfs::arguments::wanted_access;
use crate::vfs::resource::ANY_NAME;
use crate::wire::GuardedCall;

#[boxed_async]
impl Vfs {
    /// Whether the mount has `rights=om`.
    pub(crate) fn asks_om(&self) -> bool {
        self.approvals.is_some()
    }

    /// Fails with EACCES unless the caller has all rights in `mask` (`R_OK`, `W_OK`, `X_OK`) on the inode. On a directory,
    /// the last two are those to create and to look up `name`.
    pub(crate) async fn authorize(
        &self,
        caller: &Caller,
        ino: u64,
        mask: i32,
        name: &[u8],
    ) -> Result<()> {
        let Some(approvals) = &self.approvals else {
            return Ok(());
        };
        self.callers.identify(caller).await?;
        if let Some(inode) = self.inodes.peek(ino) {
            approvals.prepare_check(&inode).await?;
            if inode.is_directory() && inode.is_in_object_store() {
                // Only its attributes show that another directory has taken its path, and this kernel does not ask for them.
                self.get_attr(ino).await?;
            }
        }
        let resource = self.resource(ino)?;
        let ask = resource.authorize(&self.callers, caller, mask, name);
        // Boxed, so that the requests of other mounts stay small.
        Box::pin(ask).await
    }

    /// [`Vfs::authorize`] for the `flags` of open(2).
    pub(super) async fn authorize_open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<()> {
        let mask = wanted_access(flags).cast_signed();
        for (bit, call) in [
            (libc::R_OK, GuardedCall::Read),
            (libc::W_OK, GuardedCall::Write),
        ] {
            if mask & bit != 0 {
                self.confirm(caller, call, ino, None).await?;
            }
        }
        self.authorize(caller, ino, mask, ANY_NAME).await
    }

    /// Serves access(2) and the check of chdir(2), which only reach a mount with `rights=om`.
    pub(crate) async fn access(&self, caller: &Caller, ino: u64, mask: i32) -> Result<()> {
        let attr = self.stat(ino).await?.attr;
        let is_file = attr.kind != crate::wire::InodeKind::Directory;
        if mask & libc::X_OK != 0 && is_file && attr.mode & 0o111 == 0 {
            return Err(Errno::EACCES.into());
        }
        self.authorize(caller, ino, mask, ANY_NAME).await
    }

    /// Opens a directory that the caller may list.
    pub(crate) async fn open_dir_for(&self, caller: &Caller, ino: u64, flags: i32) -> Result<u64> {
        self.authorize(caller, ino, libc::R_OK, ANY_NAME).await?;
        self.confirm(caller, GuardedCall::List, ino, None).await?;
        self.open_dir(ino)
            .inspect(|handle| self.note_name_search(*handle, flags))
    }

    /// Returns an extended attribute. One in the `user` namespace needs the right to read, as in xattr(7).
    pub(crate) async fn get_xattr_for(
        &self,
        caller: &Caller,
        ino: u64,
        name: &[u8],
    ) -> Result<Bytes> {
        if name == MASK_XATTR.as_bytes() {
            return Ok(Bytes::copy_from_slice(&self.mask.bits().to_le_bytes()));
        }
        if name.starts_with(b"user.") {
            self.confirm(caller, GuardedCall::Read, ino, None).await?;
            self.authorize(caller, ino, libc::R_OK, ANY_NAME).await?;
        }
        self.get_xattr(ino, name).await
    }
}
