//! The live tree: the root, volumes, buckets, and the current content of filesystem buckets.
//!
//! Its operations share leases, write-back and invalidation with the background tasks of the mount. They are therefore
//! methods of [`Vfs`], in one module for each group of system calls.

pub mod attributes;
pub mod create;
pub mod dir;
pub mod io;
pub mod lookup;
pub mod open;
pub mod remove;

use std::sync::Arc;

use bytes::Bytes;

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::backing_file::BackingRegistry;
use crate::cache::inode::Inode;
use crate::data::write::Write;
use crate::errno::Result;
use crate::vfs::access::Resource;
use crate::vfs::live::attributes::Changes;
use crate::vfs::live::create::NewNode;
use crate::vfs::live::dir::Sink;
use crate::vfs::live::io::fallocate::FileRange;
use crate::vfs::live::lookup::LookupReply;
use crate::vfs::live::open::Opened;
use crate::vfs::live::remove::rename::Target;
use crate::vfs::tree::Tree;
use crate::vfs::{Caller, Vfs};
use crate::wire::{DirRef, XAttr};

pub(crate) struct LiveTree<'a> {
    pub(crate) vfs: &'a Arc<Vfs>,
}

impl Tree for LiveTree<'_> {
    type Dir = Arc<Inode>;

    async fn lookup(&self, caller: &Caller, dir: Arc<Inode>, name: &[u8]) -> Result<LookupReply> {
        self.vfs.live_lookup(caller, dir, name).await
    }

    fn forget(&self, ino: u64, count: u64) {
        self.vfs.inodes.forget(ino, count);
    }

    async fn get_attr(&self, ino: u64) -> Result<AttrReply> {
        self.vfs.live_get_attr(ino).await
    }

    async fn read_link(&self, ino: u64) -> Result<Bytes> {
        self.vfs.live_read_link(ino).await
    }

    async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        self.vfs.live_get_xattr(ino, name).await
    }

    async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>> {
        self.vfs.live_xattrs(ino).await
    }

    fn resource(&self, ino: u64) -> Result<Resource> {
        let inode = self.vfs.inodes.get(ino)?;
        Ok(match inode.is_directory() {
            true => Resource::Directory(inode.children()),
            false => Resource::File(inode.reference()),
        })
    }

    fn statfs_dir(&self, ino: u64) -> Result<DirRef> {
        let inode = self.vfs.inodes.get(ino)?;
        Ok(match inode.is_directory() {
            true => inode.children(),
            false => inode.parent(),
        })
    }

    async fn open(
        &self,
        caller: &Caller,
        ino: u64,
        flags: i32,
        kernel: &dyn BackingRegistry,
    ) -> Result<Opened> {
        self.vfs.record_access(caller, ino, flags).await;
        self.vfs.live_open(caller, ino, flags, Some(kernel)).await
    }

    async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        self.vfs.live_read(handle, offset, len).await
    }

    async fn seek(&self, handle: u64, offset: u64, whence: i32) -> Result<u64> {
        self.vfs.live_seek(handle, offset, whence).await
    }

    async fn release(&self, handle: u64) -> Result<()> {
        self.vfs.live_release(handle).await
    }

    fn open_dir(&self, dir: Arc<Inode>) -> Result<u64> {
        self.vfs.live_open_dir(dir)
    }

    async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        self.vfs
            .live_read_dir(caller, handle, position, plus, sink)
            .await
    }

    fn release_dir(&self, handle: u64) {
        self.vfs.handles.remove_dir(handle);
    }

    async fn read_pages(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        self.vfs.live_read_pages(handle, offset, len).await
    }

    async fn lookup_self(&self, ino: u64) -> Result<AttrReply> {
        self.vfs.lookup_self(ino).await
    }

    async fn lookup_parent(&self, ino: u64) -> Result<AttrReply> {
        self.vfs.lookup_parent(ino).await
    }

    fn kernel_view<T>(&self, ino: u64, change: impl FnOnce(&mut KernelView) -> T) -> Option<T> {
        Some(change(&mut self.vfs.inodes.peek(ino)?.kernel_view.lock()))
    }

    fn lock_bucket(&self, handle: u64) -> Result<Option<u64>> {
        let file = self.vfs.handles.file(handle)?;
        Ok(Some(file.inode.parent().bucket_id))
    }

    async fn set_attr(&self, caller: &Caller, ino: u64, changes: Changes) -> Result<AttrReply> {
        self.vfs.live_set_attr(caller, ino, changes).await
    }

    async fn set_xattr(&self, caller: &Caller, ino: u64, xattr: XAttr, flags: i32) -> Result<()> {
        self.vfs.live_set_xattr(caller, ino, xattr, flags).await
    }

    async fn remove_xattr(&self, caller: &Caller, ino: u64, name: Bytes) -> Result<()> {
        self.vfs.live_remove_xattr(caller, ino, name).await
    }

    async fn create_node(
        &self,
        caller: &Caller,
        dir: Arc<Inode>,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        self.vfs.live_create_node(caller, dir, name, node).await
    }

    async fn create(
        &self,
        caller: &Caller,
        dir: Arc<Inode>,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        self.vfs.live_create(caller, dir, name, node, flags).await
    }

    async fn create_tmpfile(
        &self,
        caller: &Caller,
        dir: Arc<Inode>,
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        self.vfs.live_create_tmpfile(caller, dir, node, flags).await
    }

    async fn link(
        &self,
        caller: &Caller,
        ino: u64,
        dir: Arc<Inode>,
        name: &[u8],
    ) -> Result<AttrReply> {
        self.vfs.live_link(caller, ino, dir, name).await
    }

    async fn unlink(&self, caller: &Caller, dir: Arc<Inode>, name: &[u8]) -> Result<()> {
        self.vfs.live_remove(caller, dir, name, false).await
    }

    async fn rmdir(&self, caller: &Caller, dir: Arc<Inode>, name: &[u8]) -> Result<()> {
        self.vfs.live_remove(caller, dir, name, true).await
    }

    async fn rename(
        &self,
        caller: &Caller,
        from: (Arc<Inode>, &[u8]),
        to: (Arc<Inode>, &[u8]),
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        self.vfs
            .live_rename(caller, from, to, target, whiteout)
            .await
    }

    async fn write(&self, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        self.vfs.live_write(caller, write, data).await
    }

    async fn fallocate(&self, caller: &Caller, range: FileRange, mode: i32) -> Result<()> {
        self.vfs.live_fallocate(caller, range, mode).await
    }

    async fn flush(&self, _: &Caller, handle: u64, _: u64) -> Result<()> {
        self.vfs.live_flush(handle).await
    }

    async fn fsync(&self, handle: u64) -> Result<()> {
        self.vfs.live_fsync(handle).await
    }

    async fn fsync_dir(&self, handle: u64) -> Result<()> {
        self.vfs.live_fsync_dir(handle).await
    }
}
