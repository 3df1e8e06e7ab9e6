//! Open files and directories. All reads and writes are direct.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use libc::{O_APPEND, O_CREAT, O_DIRECTORY, O_EXCL};
use nix::errno::Errno;

use super::cache::Inode;
use super::messages::{Attr, AttrReply, Handle, Listed, Lock, Request};
use super::walk::{Trust, retry_stale};
use super::{Result, Thread};

/// `OFFSET_MAX`.
const LAST_BYTE: u64 = i64::MAX as u64;

/// An open file or directory.
pub(crate) struct File {
    thread: Thread,
    inode: Arc<Inode>,
    handle: Handle,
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
        Ok(self.file(inode, flags, reply))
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
        Ok(self.file(inode, flags, reply))
    }

    fn file(&self, inode: Arc<Inode>, flags: i32, mut reply: Bytes) -> File {
        let handle = Handle {
            number: reply.get_u64_ne(),
            flags,
            owner: self.id.into(),
        };
        File {
            thread: self.clone(),
            inode,
            handle,
        }
    }
}

impl File {
    async fn call(&self, request: Request<'_>) -> Result<Bytes> {
        self.thread.call(&self.inode, request).await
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
        self.call(Request::Read(self.handle, offset, length)).await
    }

    /// Writes `count` bytes of one value. With `O_APPEND`, the cached size replaces `offset`, however old it is.
    pub(crate) async fn write(&self, offset: u64, (value, count): (u8, usize)) -> Result<()> {
        let _locked = self.inode.lock.write().await;
        let offset = match self.handle.flags & O_APPEND {
            0 => offset,
            _ => self.inode.attr().size,
        };
        self.call(Request::Write(self.handle, offset, count as u32, value))
            .await?;
        self.inode
            .modify(|attr| attr.size = attr.size.max(offset + count as u64));
        Ok(())
    }

    /// `fuse_do_setattr`, to length 0.
    pub(crate) async fn truncate(&self) -> Result<()> {
        let _locked = self.inode.lock.write().await;
        let sent = self.thread.superblock.stamp();
        self.inode.set_resizing(true);
        let reply = self.call(Request::Truncate).await;
        self.inode.set_resizing(false);
        let reply = AttrReply::decode(&mut reply?);
        let is_overtaken = self.inode.has_changed_since(sent);
        self.inode.update(reply, sent.of_change());
        if is_overtaken {
            self.inode.expire();
        }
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
                    self.inode.add_child(&name, entry, sent);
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
