//! Open files and directories.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use libc::{O_APPEND, O_CREAT, O_DIRECT, O_DIRECTORY, O_EXCL};
use nix::errno::Errno;
use ozone_model::grants::ALL_BYTES;

use super::cache::Inode;
use super::messages::{
    Attr, AttrReply, FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, Handle, Listed, Lock, Request,
};
use super::walk::{Trust, retry_stale};
use super::{Result, Thread};

/// `OFFSET_MAX`.
const LAST_BYTE: u64 = i64::MAX as u64;

/// An open file or directory.
pub(crate) struct File {
    pub(super) thread: Thread,
    pub(super) inode: Arc<Inode>,
    pub(super) handle: Handle,
}

/// The extent and the family of a lock.
#[derive(Clone, Copy)]
pub(crate) enum Range {
    Flock,
    /// The first and the last byte of a POSIX lock.
    Bytes(u64, u64),
}

impl Thread {
    pub(crate) async fn open(&self, path: &str, flags: i32) -> Result<File> {
        retry_stale(path, async |trust| match flags & O_CREAT {
            0 => self.reopen(self.walk(path, trust).await?, flags).await,
            _ => self.create(path, flags, trust).await,
        })
        .await
    }

    /// Opens an inode without a lookup, as `/proc/self/fd` does.
    pub(crate) async fn reopen(&self, inode: Arc<Inode>, flags: i32) -> Result<File> {
        self.check_permission(&inode).await?;
        let request = match flags & O_DIRECTORY {
            0 => Request::Open(flags & !O_CREAT),
            _ => Request::OpenDir,
        };
        let reply = self.call(&inode, request).await?;
        Ok(self.file(inode, flags, reply).await)
    }

    /// `open_last_lookups` and `fuse_atomic_open`.
    async fn create(&self, path: &str, flags: i32, trust: Trust) -> Result<File> {
        let (dir, name) = self.walk_to_parent(path, trust).await?;
        let is_exclusive = flags & O_EXCL != 0;
        let trust = if is_exclusive { Trust::Nothing } else { trust };
        let locked = dir.lock.write().await;
        let dentry = self.lookup_locked(&dir, name, trust).await?;
        if let Some(inode) = &dentry.inode {
            drop(locked);
            return match is_exclusive {
                true => Err(Errno::EEXIST),
                false => self.reopen(inode.clone(), flags).await,
            };
        }
        let created = self
            .create_entry(&dir, name, Request::Create(name, flags))
            .await;
        let (inode, reply) = created.inspect_err(|_| dir.detach(name, &dentry))?;
        Ok(self.file(inode, flags, reply).await)
    }

    /// The end of `fuse_open`.
    async fn file(&self, inode: Arc<Inode>, flags: i32, mut reply: Bytes) -> File {
        let (number, mode) = (reply.get_u64_ne(), reply.get_u32_ne());
        if mode & FOPEN_KEEP_CACHE == 0 {
            inode.pages.invalidate(ALL_BYTES).await;
        }
        let handle = Handle {
            number,
            flags,
            owner: self.id.into(),
            is_direct: mode & FOPEN_DIRECT_IO != 0,
        };
        assert!(
            handle.is_direct || flags & O_DIRECT == 0,
            "the mount ignores O_DIRECT"
        );
        File {
            thread: self.clone(),
            inode,
            handle,
        }
    }
}

impl File {
    pub(super) async fn call(&self, request: Request<'_>) -> Result<Bytes> {
        self.thread.call(&self.inode, request).await
    }

    pub(super) async fn call_promptly(&self, request: Request<'_>) -> Result<Bytes> {
        let (thread, node) = (&self.thread, self.inode.node);
        let connection = &thread.superblock.connection;
        connection.call_promptly(thread.id, node, request).await
    }

    /// Whether the mount has chosen to bypass the page cache.
    pub(crate) fn is_direct(&self) -> bool {
        self.handle.is_direct
    }

    fn is_dir(&self) -> bool {
        self.handle.flags & O_DIRECTORY != 0
    }

    pub(crate) fn inode(&self) -> &Arc<Inode> {
        &self.inode
    }

    pub(crate) async fn stat(&self) -> Result<Attr> {
        self.thread.fstat(&self.inode).await
    }

    pub(crate) async fn read(&self, offset: u64, length: u32) -> Result<Bytes> {
        match self.is_direct() {
            true => self.call(Request::Read(self.handle, offset, length)).await,
            false => Box::pin(self.read_cached(offset..offset + u64::from(length))).await,
        }
    }

    /// Writes `count` bytes of one value. With `O_APPEND`, the cached size replaces `offset`, however old it is.
    pub(crate) async fn write(&self, offset: u64, (value, count): (u8, usize)) -> Result<()> {
        let _locked = self.inode.lock.write().await;
        let offset = match self.handle.flags & O_APPEND {
            0 => offset,
            _ => self.inode.attr().size,
        };
        let end = offset + count as u64;
        if self.is_direct() {
            // `fuse_direct_io`: a reader can cache the old bytes again before the reply.
            self.inode.pages.invalidate(offset..end).await;
            self.call(Request::Write(self.handle, offset, count as u32, value))
                .await?;
        } else {
            self.inode.set_resizing(self.inode.attr().size < end);
            let written = Box::pin(self.write_cached(offset..end, value)).await;
            self.inode.set_resizing(false);
            written?;
        }
        self.inode.modify(|attr| attr.size = attr.size.max(end));
        Ok(())
    }

    /// `fuse_do_setattr`, to length 0. Mounts assume that the thread runs soon after the reply.
    pub(crate) async fn truncate(&self) -> Result<()> {
        let _locked = self.inode.lock.write().await;
        let sent = self.thread.superblock.stamp();
        self.inode.set_resizing(true);
        let reply = self.call_promptly(Request::Truncate).await;
        self.inode.set_resizing(false);
        let mut reply = AttrReply::decode(&mut reply?);
        let is_overtaken = self.inode.has_changed_since(sent);
        if is_overtaken {
            reply.valid = Duration::ZERO;
        }
        self.inode.update(reply, sent.of_change()).await;
        Ok(())
    }

    pub(crate) async fn fsync(&self) -> Result<()> {
        let _locked = self.inode.lock.write().await;
        let request = match self.is_dir() {
            true => Request::FsyncDir(self.handle),
            false => Request::Fsync(self.handle),
        };
        self.call(request).await.map(drop)
    }

    /// `kind` is `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
    pub(crate) async fn lock(&self, range: Range, kind: i32, waits: bool) -> Result<()> {
        let (owner, first, last) = match range {
            // The open file owns such a lock, and not the process.
            Range::Flock => (!self.handle.number, 0, LAST_BYTE),
            Range::Bytes(first, last) => (self.handle.owner, first, last),
        };
        let is_flock = matches!(range, Range::Flock);
        let lock = Lock {
            kind,
            first,
            last,
            is_flock,
            waits,
        };
        let handle = Handle {
            owner,
            ..self.handle
        };
        self.call(Request::SetLock(handle, lock)).await.map(drop)
    }

    /// Returns the names in a directory, and caches their entries (`fuse_direntplus_link`).
    pub(crate) async fn list(&self) -> Result<Vec<String>> {
        let (mut names, mut position) = (Vec::new(), 0);
        loop {
            let _shared = self.inode.lock.read().await;
            let sent = self.thread.superblock.stamp();
            let mut reply = self
                .call(Request::ReadDirPlus(self.handle, position))
                .await?;
            if reply.is_empty() {
                return Ok(names);
            }
            while !reply.is_empty() {
                let Listed { entry, next, name } = Listed::decode(&mut reply);
                if entry.node != 0 && name != "." && name != ".." {
                    let _turn = self.inode.lock_name(&name).await;
                    self.inode.add_child(&name, entry, sent).await;
                }
                names.push(name);
                position = next;
            }
        }
    }

    /// Closes a file. A directory needs only to be dropped.
    pub(crate) async fn close(self) -> Result<()> {
        self.call(Request::Flush(self.handle)).await.map(drop)
    }
}

impl Drop for File {
    /// `fuse_file_put`: no caller waits for RELEASE, and the inode stays until its reply.
    fn drop(&mut self) {
        let request = match self.is_dir() {
            true => Request::ReleaseDir(self.handle),
            false => Request::Release(self.handle),
        };
        let (connection, inode) = (
            self.thread.superblock.connection.clone(),
            self.inode.clone(),
        );
        tokio::spawn(async move { connection.call(0, inode.node, request).await });
    }
}
