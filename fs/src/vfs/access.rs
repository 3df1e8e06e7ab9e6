//! `-o rights=om`: the OM decides about each call instead of the kernel (docs/rights.md).
//!
//! A change goes to the OM at once, under its caller's name, and is checked there. A call that the mount could serve from
//! its cache asks first. The kernel caches no name, so that it cannot walk a path for one user with the rights of another.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;

use crate::errno::Result;
use crate::objects::ObjectPath;
use crate::vfs::live::create::wanted_access;
use crate::vfs::{Caller, Vfs};
use crate::wire::check_access_request::Target;
use crate::wire::{
    CheckAccessRequest, CheckedRight, DirRef, InodeRef, KeyRef, LookupRequest, ReadDirRequest,
};

/// No entry has this name, so a right on it depends only on its directory.
const ANY_NAME: &[u8] = b".";

/// An inode, as the OM knows it.
pub(crate) enum Resource {
    File(InodeRef),
    Directory(DirRef),
    Object(ObjectPath),
    /// A directory in an object store.
    Prefix(ObjectPath),
}

fn entry(dir: DirRef, name: &[u8]) -> Target {
    Target::Entry(LookupRequest {
        dir: Some(dir),
        name: Bytes::copy_from_slice(name),
        ..Default::default()
    })
}

fn key(path: &ObjectPath, key: String) -> Target {
    Target::Key(KeyRef {
        volume: path.bucket.volume.clone(),
        bucket: path.bucket.name.clone(),
        key,
    })
}

impl Resource {
    /// Returns the right that one bit of access(2) stands for. `name` is the entry of a directory that it concerns.
    fn need(&self, bit: i32, name: &[u8]) -> (CheckedRight, Target) {
        use CheckedRight::{Create, List, Put, Read, Stat, Write};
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
            (Self::Object(path), libc::W_OK) => (Put, key(path, path.path.clone())),
            (Self::Object(path), _) => (Read, key(path, path.path.clone())),
            (Self::Prefix(path), libc::R_OK) => (List, key(path, path.prefix())),
            (Self::Prefix(path), libc::W_OK) => (
                Put,
                key(path, path.child(&String::from_utf8_lossy(name)).path),
            ),
            // Nothing in an object store but its bucket can refuse a search.
            (Self::Prefix(path), _) => (Stat, entry(path.bucket.root, name)),
        }
    }
}

impl Vfs {
    /// Whether the mount has `rights=om`.
    pub(crate) fn asks_om(&self) -> bool {
        self.asks_om
    }

    /// Fails with EACCES unless the caller has all rights in `mask` (`R_OK`, `W_OK`, `X_OK`) on the inode. On a directory,
    /// the last two are those to create and to look up `name`.
    pub(crate) async fn authorize(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        mask: i32,
        name: &[u8],
    ) -> Result<()> {
        if !self.asks_om {
            return Ok(());
        }
        let resource = self.resource(ino)?;
        let ask = async {
            for bit in [libc::R_OK, libc::W_OK, libc::X_OK]
                .into_iter()
                .filter(|bit| mask & bit != 0)
            {
                let (right, target) = resource.need(bit, name);
                let request = CheckAccessRequest {
                    right: right.into(),
                    target: Some(target),
                };
                self.callers
                    .namespace(caller)
                    .await
                    .check_access(request)
                    .await?;
            }
            Ok(())
        };
        // Boxed, so that the requests of other mounts stay small.
        Box::pin(ask).await
    }

    /// [`Vfs::authorize`] for the `flags` of open(2).
    pub(crate) async fn authorize_open(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        flags: i32,
    ) -> Result<()> {
        let mask = wanted_access(flags).cast_signed();
        self.authorize(caller, ino, mask, ANY_NAME).await
    }

    /// Serves access(2) and the check of chdir(2), which only reach a mount with `rights=om`.
    pub(crate) async fn access(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        mask: i32,
    ) -> Result<()> {
        let attr = self.get_attr(ino).await?.attr;
        let is_file = attr.kind != crate::wire::InodeKind::Directory;
        if mask & libc::X_OK != 0 && is_file && attr.mode & 0o111 == 0 {
            return Err(Errno::EACCES.into());
        }
        self.authorize(caller, ino, mask, ANY_NAME).await
    }

    /// Opens a directory that the caller may list.
    pub(crate) async fn open_dir_for(self: &Arc<Self>, caller: &Caller, ino: u64) -> Result<u64> {
        self.authorize(caller, ino, libc::R_OK, ANY_NAME).await?;
        self.open_dir(ino)
    }

    /// Returns an extended attribute. One in the `user` namespace needs the right to read, as in xattr(7).
    pub(crate) async fn get_xattr_for(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        name: &[u8],
    ) -> Result<Bytes> {
        if name.starts_with(b"user.") {
            self.authorize(caller, ino, libc::R_OK, ANY_NAME).await?;
        }
        self.get_xattr(ino, name).await
    }

    /// Fails with EACCES for a change of the upload that the user `uid` has begun. The mount makes those without the OM.
    pub(crate) fn check_uploader(&self, caller: &Caller, uid: u32) -> Result<()> {
        match self.asks_om && caller.uid != uid && caller.uid != 0 {
            true => Err(Errno::EACCES.into()),
            false => Ok(()),
        }
    }
}
