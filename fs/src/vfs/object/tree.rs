//! The [`Tree`] of object-store buckets. File locks are local to the mount, because each write replaces the object.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use nix::errno::Errno;
use nix::libc;

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::cache::numbers::SNAPSHOTS;
use crate::cache::write_buffer::request::Write;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::objects::Handle;
use crate::objects::directory::ObjectDirectory;
use crate::vfs::arguments::{Changes, FileRange, NewNode, Target};
use crate::vfs::listing::Sink;
use crate::vfs::object::ObjectTree;
use crate::vfs::resource::Resource;
use crate::vfs::tree::Tree;
use crate::wire::{DirRef, InodeRef, XAttr};

impl Tree for ObjectTree {
    type Dir = ObjectDirectory;

    async fn lookup(
        &self,
        caller: &Caller,
        dir: ObjectDirectory,
        name: &[u8],
    ) -> Result<LookupReply> {
        // Keys are always UTF-8.
        let Ok(name) = std::str::from_utf8(name) else {
            return Ok(LookupReply::Absent(self.ttl));
        };
        let (dir, _held) = self.hold(&dir).await;
        let found = match dir.is_inner_snapshot_dir() {
            true => Box::pin(self.inner_snapshot(caller, &dir, name)).await?,
            false => self.node_at(caller, &dir.child(name)).await?,
        };
        let found = match found {
            None if name == SNAPSHOTS && !dir.is_in_snapshots() => {
                Box::pin(self.inner_snapshots(&dir)).await?
            }
            found => found,
        };
        Ok(match found {
            // The rights of each caller need a check.
            Some(node) if dir.is_inner_snapshot_dir() => {
                LookupReply::Inode(AttrReply::new(node.attr(), Duration::ZERO))
            }
            Some(node) => LookupReply::Inode(self.attr_reply(&node)),
            None => LookupReply::Absent(self.ttl),
        })
    }

    fn forget(&self, ino: u64, count: u64) {
        self.objects.nodes.forget(ino, count);
    }

    async fn get_attr(&self, ino: u64) -> Result<AttrReply> {
        self.object_attr(ino).await
    }

    async fn read_link(&self, _: u64) -> Result<Bytes> {
        Err(Errno::EINVAL.into())
    }

    async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        let row = self.objects.nodes.get(ino)?.row();
        let found = row.xattrs.iter().find(|xattr| xattr.name == name);
        found
            .map(|xattr| xattr.value.clone())
            .ok_or_else(|| Errno::ENODATA.into())
    }

    async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>> {
        Ok(self.objects.nodes.get(ino)?.row().xattrs)
    }

    fn resource(&self, ino: u64) -> Result<Resource> {
        let node = self.objects.nodes.get(ino)?;
        Ok(match node.is_directory() {
            true => Resource::Prefix(node.location()),
            false => Resource::Object(node.location()),
        })
    }

    fn statfs_dir(&self, ino: u64) -> Result<DirRef> {
        Ok(self.objects.nodes.get(ino)?.location().bucket.root)
    }

    async fn open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened> {
        let node = self.objects.nodes.get(ino)?;
        let (mut content, _held) = self.hold_node(&node).await;
        Box::pin(self.object_open(caller, &node, &mut content, flags)).await
    }

    async fn pin_file(&self, caller: &Caller, ino: u64) -> Result<Option<BoxFuture<'static, ()>>> {
        let (tree, node) = (self.clone(), self.objects.nodes.get(ino)?);
        let (mut content, _held) = self.hold_node(&node).await;
        let handle = self
            .object_open(caller, &node, &mut content, libc::O_RDONLY)
            .await?
            .handle;
        Ok(Some(Box::pin(async move {
            // Fails only for an unknown handle.
            let _ = tree.object_release(handle).await;
        })))
    }

    async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        self.object_read(&self.objects.file(handle)?, offset, len)
            .await
    }

    async fn seek(&self, handle: u64, offset: u64, whence: i32) -> Result<u64> {
        let size = self.objects.file(handle)?.node.attr().size;
        match whence {
            _ if offset >= size => Err(Errno::ENXIO.into()),
            libc::SEEK_DATA => Ok(offset),
            libc::SEEK_HOLE => Ok(size),
            _ => Err(Errno::EINVAL.into()),
        }
    }

    async fn copy_source(&self, handle: u64) -> Result<InodeRef> {
        let file = self.objects.file(handle)?;
        let content = file.node.lock().await;
        file.check_no_loss()?;
        let reader = content.reader.as_ref().filter(|_| content.edit.is_none());
        Ok(reader.ok_or(Errno::EOPNOTSUPP)?.location()?)
    }

    async fn release(&self, handle: u64) -> Result<()> {
        Box::pin(self.object_release(handle)).await
    }

    fn open_dir(&self, dir: ObjectDirectory) -> Result<u64> {
        let cursor = tokio::sync::Mutex::default();
        Ok(self.objects.open(Handle::Directory(dir, cursor)))
    }

    async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        self.object_read_dir(caller, handle, position, plus, sink)
            .await
    }

    fn release_dir(&self, handle: u64) {
        self.objects.close(handle);
    }

    fn kernel_view<T>(&self, ino: u64, change: impl FnOnce(&mut KernelView) -> T) -> Option<T> {
        Some(change(
            &mut self.objects.nodes.get(ino).ok()?.kernel_view.lock(),
        ))
    }

    async fn set_attr(&self, caller: &Caller, ino: u64, changes: Changes) -> Result<AttrReply> {
        Box::pin(self.object_set_attr(caller, ino, changes)).await
    }

    async fn set_xattr(&self, _: &Caller, _: u64, _: XAttr, _: i32) -> Result<()> {
        Err(Errno::EOPNOTSUPP.into())
    }

    async fn remove_xattr(&self, _: &Caller, _: u64, _: Bytes) -> Result<()> {
        Err(Errno::EOPNOTSUPP.into())
    }

    async fn create_node(
        &self,
        caller: &Caller,
        dir: ObjectDirectory,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        let mode = node.mode & !node.umask;
        let node = NewNode { mode, ..node };
        let (dir, _held) = self.hold(&dir).await;
        Box::pin(self.object_create_node(caller, &dir, name, node)).await
    }

    async fn create(
        &self,
        caller: &Caller,
        dir: ObjectDirectory,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let mode = node.mode & !node.umask;
        let (dir, _held) = self.hold(&dir).await;
        Box::pin(self.object_create(caller, &dir, name, (mode, flags))).await
    }

    async fn create_tmpfile(
        &self,
        _: &Caller,
        _: ObjectDirectory,
        _: NewNode,
        _: i32,
    ) -> Result<(AttrReply, Opened)> {
        Err(Errno::EOPNOTSUPP.into())
    }

    async fn link(&self, _: &Caller, _: u64, _: ObjectDirectory, _: &[u8]) -> Result<AttrReply> {
        Err(Errno::EPERM.into())
    }

    async fn unlink(&self, caller: &Caller, dir: ObjectDirectory, name: &[u8]) -> Result<()> {
        let (dir, _held) = self.hold(&dir).await;
        Box::pin(self.object_unlink(caller, &dir, name)).await
    }

    async fn rmdir(&self, caller: &Caller, dir: ObjectDirectory, name: &[u8]) -> Result<()> {
        let (dir, _held) = self.hold(&dir).await;
        self.object_rmdir(caller, &dir, name).await
    }

    async fn rename(
        &self,
        caller: &Caller,
        from: (ObjectDirectory, &[u8]),
        to: (ObjectDirectory, &[u8]),
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        if whiteout {
            return Err(Errno::EINVAL.into());
        }
        Box::pin(self.object_rename(caller, from, to, target)).await
    }

    async fn write(&self, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        Box::pin(self.object_write(caller, write, data)).await
    }

    async fn fallocate(&self, caller: &Caller, range: FileRange, mode: i32) -> Result<()> {
        if mode != 0 {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let (file, end) = (
            self.objects.file(range.handle)?,
            range.offset.saturating_add(range.length),
        );
        let mut content = file.node.lock().await;
        file.check_no_loss()?;
        Box::pin(self.object_resize(caller, &file.node, &mut content, |size| size.max(end))).await
    }

    async fn flush(&self, caller: &Caller, handle: u64, lock_owner: u64) -> Result<()> {
        Box::pin(self.object_flush(caller, &self.objects.file(handle)?, lock_owner)).await
    }

    async fn fsync(&self, handle: u64) -> Result<()> {
        match &*self.objects.handle(handle)? {
            Handle::File(file) => Box::pin(self.object_fsync(file)).await,
            Handle::Directory(..) => Ok(()),
        }
    }
}
