//! The interface between the [router](super::router) and one kind of tree.

use bytes::Bytes;
use futures::future::BoxFuture;
use nix::errno::Errno;

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::cache::write_buffer::request::Write;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::vfs::arguments::{Changes, FileRange, NewNode, Seek, Target};
use crate::vfs::listing::Sink;
use crate::vfs::resource::Resource;
use crate::wire::{DirRef, InodeRef, XAttr};

/// One kind of tree in the mount. It receives only its own inode numbers, directories and handles.
///
/// A method without documentation implements the [`Vfs`](super::Vfs) method of the same name. The defaults describe a
/// read-only tree with local locks and without an index by inode number.
pub(super) trait Tree {
    /// A directory, as the router has resolved it.
    type Dir;

    async fn lookup(&self, caller: &Caller, dir: Self::Dir, name: &[u8]) -> Result<LookupReply>;

    fn forget(&self, ino: u64, count: u64);

    async fn get_attr(&self, ino: u64) -> Result<AttrReply>;

    async fn stat(&self, ino: u64) -> Result<AttrReply> {
        self.get_attr(ino).await
    }

    async fn read_link(&self, ino: u64) -> Result<Bytes>;

    async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes>;

    /// Returns all extended attributes. The router hides those that the caller may not see.
    async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>>;

    fn statfs_dir(&self, ino: u64) -> Result<DirRef>;

    fn resource(&self, ino: u64) -> Result<Resource>;

    async fn open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened>;

    async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes>;

    async fn seek(&self, handle: u64, offset: u64, whence: Seek) -> Result<u64>;

    /// Returns the location at which the OM has, or is about to get from the write-back queue, all content of the file.
    async fn copy_source(&self, handle: u64) -> Result<InodeRef>;

    async fn release(&self, handle: u64) -> Result<()>;

    fn open_dir(&self, dir: Self::Dir) -> Result<u64>;

    async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()>;

    fn release_dir(&self, handle: u64);

    async fn read_pages(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        self.read(handle, offset, len).await
    }

    /// Finds an inode by its number alone, for [file handles](crate::vfs::export). Counts one lookup.
    async fn lookup_self(&self, ino: u64) -> Result<AttrReply>;

    /// Returns the number of the directory above an inode, which need not be cached. It may belong to another tree.
    async fn parent_of(&self, ino: u64) -> Result<u64>;

    async fn pin_file(
        &self,
        _caller: &Caller,
        _ino: u64,
    ) -> Result<Option<BoxFuture<'static, ()>>> {
        Ok(None)
    }

    fn kernel_view<T>(&self, _ino: u64, _change: impl FnOnce(&mut KernelView) -> T) -> Option<T> {
        None
    }

    fn lock_bucket(&self, _handle: u64) -> Result<Option<u64>> {
        Ok(None)
    }

    async fn set_attr(&self, _caller: &Caller, _ino: u64, _changes: Changes) -> Result<AttrReply> {
        Err(Errno::EROFS.into())
    }

    async fn set_xattr(
        &self,
        _caller: &Caller,
        _ino: u64,
        _xattr: XAttr,
        _flags: i32,
    ) -> Result<()> {
        Err(Errno::EROFS.into())
    }

    async fn remove_xattr(&self, _caller: &Caller, _ino: u64, _name: Bytes) -> Result<()> {
        Err(Errno::EROFS.into())
    }

    async fn create_node(
        &self,
        _caller: &Caller,
        _dir: Self::Dir,
        _name: &[u8],
        _node: NewNode,
    ) -> Result<AttrReply> {
        Err(Errno::EROFS.into())
    }

    async fn create(
        &self,
        _caller: &Caller,
        _dir: Self::Dir,
        _name: &[u8],
        _node: NewNode,
        _flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        Err(Errno::EROFS.into())
    }

    async fn create_tmpfile(
        &self,
        _caller: &Caller,
        _dir: Self::Dir,
        _node: NewNode,
        _flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        Err(Errno::EROFS.into())
    }

    async fn link(
        &self,
        _caller: &Caller,
        _ino: u64,
        _dir: Self::Dir,
        _name: &[u8],
    ) -> Result<AttrReply> {
        Err(Errno::EROFS.into())
    }

    async fn unlink(&self, _caller: &Caller, _dir: Self::Dir, _name: &[u8]) -> Result<()> {
        Err(Errno::EROFS.into())
    }

    async fn rmdir(&self, _caller: &Caller, _dir: Self::Dir, _name: &[u8]) -> Result<()> {
        Err(Errno::EROFS.into())
    }

    async fn rename(
        &self,
        _caller: &Caller,
        _from: (Self::Dir, &[u8]),
        _to: (Self::Dir, &[u8]),
        _target: Target,
        _whiteout: bool,
    ) -> Result<()> {
        Err(Errno::EROFS.into())
    }

    async fn write(&self, _caller: &Caller, _write: Write, _data: Bytes) -> Result<()> {
        Err(Errno::EBADF.into())
    }

    async fn fallocate(&self, _caller: &Caller, _stretch: FileRange, _mode: i32) -> Result<()> {
        Err(Errno::EBADF.into())
    }

    async fn flush(&self, _caller: &Caller, _handle: u64, _lock_owner: u64) -> Result<()> {
        Ok(())
    }

    async fn fsync(&self, _handle: u64) -> Result<()> {
        Ok(())
    }

    async fn fsync_dir(&self, _handle: u64) -> Result<()> {
        Ok(())
    }
}
