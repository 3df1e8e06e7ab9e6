//! The resources on which the OM checks rights.

use bytes::Bytes;
use nix::libc;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::host::caller::Caller;

use crate::session::callers::Callers;
use crate::wire::check_access_request::Target;
use crate::wire::{
    CheckAccessRequest, CheckedRight, DirRef, GuardedCall, InodeRef, LookupRequest, ReadDirRequest,
};

/// No entry has this name, so a right on it depends only on its directory.
pub(super) const ANY_NAME: &[u8] = b".";

/// An inode, as the OM knows it.
pub(super) enum Resource {
    File(InodeRef),
    Directory(DirRef),
}

#[boxed_async]
impl Resource {
    /// Returns the resource of a live inode.
    pub(super) fn of(inode: &Inode) -> Self {
        if inode.is_directory() {
            Self::Directory(inode.children())
        } else {
            Self::File(inode.reference())
        }
    }

    /// Fails with EACCES unless the OM grants the caller all rights in `mask`.
    pub(super) async fn authorize(
        &self,
        callers: &Callers,
        caller: &Caller,
        mask: i32,
        name: &[u8],
    ) -> Result<()> {
        for bit in [libc::R_OK, libc::W_OK, libc::X_OK]
            .into_iter()
            .filter(|bit| mask & bit != 0)
        {
            let (right, target) = self.need(bit, name);
            let request = CheckAccessRequest {
                right: right.into(),
                target: Some(target),
                ..Default::default()
            };
            callers
                .namespace(caller)
                .await
                .check_access(request)
                .await?;
        }
        Ok(())
    }

    /// Returns the directory itself, or one above in the same bucket.
    pub(super) fn directory(&self) -> DirRef {
        match self {
            Self::File(file) => file.dir.unwrap_or_default(),
            Self::Directory(dir) => *dir,
        }
    }

    pub(super) fn is_in_snapshots(&self) -> bool {
        self.directory().snapshot != 0
    }

    /// Returns the check for a read, a listing or a write of this resource, or of its new entry `name`.
    pub(super) fn question(&self, call: GuardedCall, name: Option<&[u8]>) -> CheckAccessRequest {
        let bit = if call == GuardedCall::Write || name.is_some() {
            libc::W_OK
        } else {
            libc::R_OK
        };
        let (right, target) = self.need(bit, name.unwrap_or(ANY_NAME));
        let right = if call == GuardedCall::Read && name.is_some() {
            CheckedRight::Read
        } else {
            right
        };
        CheckAccessRequest {
            right: right.into(),
            target: Some(target),
            ..Default::default()
        }
    }

    /// Returns the right that one bit of access(2) stands for. `name` is the entry of a directory that it concerns.
    fn need(&self, bit: i32, name: &[u8]) -> (CheckedRight, Target) {
        use CheckedRight::{Create, List, Read, Stat, Write};
        match (self, bit) {
            (Self::File(file), libc::W_OK) => (Write, Target::Inode(file.clone())),
            (Self::File(file), _) => (Read, Target::Inode(file.clone())),
            (Self::Directory(dir), libc::R_OK) => {
                let page = ReadDirRequest {
                    dir: Some(*dir),
                    ..Default::default()
                };
                (List, Target::Listing(page))
            }
            (Self::Directory(dir), libc::W_OK) => (Create, entry(*dir, name)),
            (Self::Directory(dir), _) => (Stat, entry(*dir, name)),
        }
    }
}

fn entry(dir: DirRef, name: &[u8]) -> Target {
    Target::Entry(LookupRequest {
        dir: Some(dir),
        name: Bytes::copy_from_slice(name),
        ..Default::default()
    })
}
