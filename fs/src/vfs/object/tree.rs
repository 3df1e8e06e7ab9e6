//! The [`Tree`] of object-store buckets. File locks are local to the mount, because each write replaces the object.

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::backing_file::BackingRegistry;
use crate::cache::handles::open::Opened;
use crate::cache::write_buffer::request::Write;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::objects::owners::Closer;
use crate::objects::{Handle, Kind, ObjectPath};
use crate::vfs::arguments::{Changes, FileRange, NewNode, Target};
use crate::vfs::listing::Sink;
use crate::vfs::object::{ObjectTree, read};
use crate::vfs::resource::Resource;
use crate::vfs::tree::Tree;
use crate::wire::{DirRef, InodeRef, XAttr};

impl Tree for ObjectTree {
    type Dir = ObjectPath;

    async fn lookup(&self, caller: &Caller, dir: ObjectPath, name: &[u8]) -> Result<LookupReply> {
        // Keys are always UTF-8.
        let Ok(name) = std::str::from_utf8(name) else {
            return Ok(LookupReply::Absent(self.ttl));
        };
        Ok(match self.object_at(caller, &dir.child(name)).await? {
            Some(node) => LookupReply::Inode(self.attr_reply(&self.objects.insert(node))),
            None => LookupReply::Absent(self.ttl),
        })
    }

    fn forget(&self, ino: u64, count: u64) {
        self.objects.forget(ino, count);
    }

    async fn get_attr(&self, ino: u64) -> Result<AttrReply> {
        self.object_attr(ino).await
    }

    async fn read_link(&self, _: u64) -> Result<Bytes> {
        Err(Errno::EINVAL.into())
    }

    async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        let row = self.objects.get(ino)?.row();
        let found = row.xattrs.iter().find(|xattr| xattr.name == name);
        found
            .map(|xattr| xattr.value.clone())
            .ok_or_else(|| Errno::ENODATA.into())
    }

    async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>> {
        Ok(self.objects.get(ino)?.row().xattrs)
    }

    fn resource(&self, ino: u64) -> Result<Resource> {
        let node = self.objects.get(ino)?;
        let path = node.location.clone();
        Ok(match &node.kind {
            Kind::Directory(_) => Resource::Prefix(path),
            Kind::File(_) | Kind::Unpublished(_) => Resource::Object(path),
        })
    }

    fn statfs_dir(&self, ino: u64) -> Result<DirRef> {
        Ok(self.objects.get(ino)?.location.bucket.root)
    }

    async fn open(
        &self,
        caller: &Caller,
        ino: u64,
        flags: i32,
        _: &dyn BackingRegistry,
    ) -> Result<Opened> {
        self.object_open(caller, ino, flags).await
    }

    async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let handle = self.objects.handle(handle)?;
        match &*handle {
            Handle::Reading(reader, size, _) => read(reader, *size, offset, len).await,
            Handle::Writing(writer) => {
                let found = writer.untouched().await.ok_or(Errno::EOPNOTSUPP)?;
                let size = found.row.as_ref().map_or(0, |row| row.size);
                read(
                    &self.sessions.client().data().reader(found),
                    size,
                    offset,
                    len,
                )
                .await
            }
            Handle::Directory(..) => Err(Errno::EISDIR.into()),
        }
    }

    async fn seek(&self, handle: u64, offset: u64, whence: i32) -> Result<u64> {
        let size = match &*self.objects.handle(handle)? {
            Handle::Reading(_, size, _) => *size,
            Handle::Writing(writer) => writer.row().size,
            Handle::Directory(..) => return Err(Errno::EINVAL.into()),
        };
        match whence {
            _ if offset >= size => Err(Errno::ENXIO.into()),
            libc::SEEK_DATA => Ok(offset),
            libc::SEEK_HOLE => Ok(size),
            _ => Err(Errno::EINVAL.into()),
        }
    }

    async fn copy_source(&self, handle: u64) -> Result<InodeRef> {
        match &*self.objects.handle(handle)? {
            Handle::Reading(reader, ..) => Ok(reader.location()?),
            Handle::Writing(_) | Handle::Directory(..) => Err(Errno::EOPNOTSUPP.into()),
        }
    }

    async fn release(&self, handle: u64) -> Result<()> {
        let Some((handle, closed)) = self.objects.close(handle) else {
            return Err(Errno::EBADF.into());
        };
        if let Handle::Writing(writer) = &*handle
            && let Err(error) = self.publish(writer).await
        {
            tracing::warn!(key = writer.location.path, %error, "cannot publish the object: written data is lost");
            self.losses.record();
        }
        if let Some(id) = closed {
            let session = self.sessions.current();
            session.track_close(id);
            // If this fails, the next announcement of open files corrects the OM.
            if let Err(error) = self
                .sessions
                .namespace()
                .release(session.id(), vec![id])
                .await
            {
                tracing::warn!(%error, "a closed object is still held open by the OM");
            }
        }
        Ok(())
    }

    fn open_dir(&self, dir: ObjectPath) -> Result<u64> {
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
        Some(change(&mut self.objects.get(ino).ok()?.kernel_view.lock()))
    }

    async fn set_attr(&self, caller: &Caller, ino: u64, changes: Changes) -> Result<AttrReply> {
        self.object_set_attr(caller, ino, changes).await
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
        dir: ObjectPath,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        let mode = node.mode & !node.umask;
        let node = NewNode { mode, ..node };
        self.object_create_node(caller, &dir, name, node).await
    }

    async fn create(
        &self,
        caller: &Caller,
        dir: ObjectPath,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let mode = node.mode & !node.umask;
        self.object_create(caller, &dir, name, (mode, flags)).await
    }

    async fn create_tmpfile(
        &self,
        _: &Caller,
        _: ObjectPath,
        _: NewNode,
        _: i32,
    ) -> Result<(AttrReply, Opened)> {
        Err(Errno::EOPNOTSUPP.into())
    }

    async fn link(&self, _: &Caller, _: u64, _: ObjectPath, _: &[u8]) -> Result<AttrReply> {
        Err(Errno::EPERM.into())
    }

    async fn unlink(&self, caller: &Caller, dir: ObjectPath, name: &[u8]) -> Result<()> {
        self.object_unlink(caller, &dir, name).await
    }

    async fn rmdir(&self, caller: &Caller, dir: ObjectPath, name: &[u8]) -> Result<()> {
        self.object_rmdir(caller, &dir, name).await
    }

    async fn rename(
        &self,
        caller: &Caller,
        from: (ObjectPath, &[u8]),
        to: (ObjectPath, &[u8]),
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        if whiteout {
            return Err(Errno::EINVAL.into());
        }
        self.object_rename(caller, (&from.0, from.1), (&to.0, to.1), target)
            .await
    }

    async fn write(&self, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        self.object_write(caller, write, data).await
    }

    async fn fallocate(&self, _: &Caller, _: FileRange, _: i32) -> Result<()> {
        Err(Errno::EOPNOTSUPP.into())
    }

    async fn flush(&self, caller: &Caller, handle: u64, lock_owner: u64) -> Result<()> {
        let handle = self.objects.handle(handle)?;
        let Handle::Writing(writer) = &*handle else {
            return Ok(());
        };
        match writer.owners.close(caller.pid, lock_owner).await {
            Closer::Owner => self.publish(writer).await,
            // `touch` never writes, and close(2) does not wait for the release.
            Closer::Unknown if writer.is_creator() => {
                self.publish_if(writer, |upload| upload.size() == 0).await
            }
            Closer::Unknown | Closer::Other => Ok(()),
        }
    }

    async fn fsync(&self, handle: u64) -> Result<()> {
        let handle = self.objects.handle(handle)?;
        let Handle::Writing(writer) = &*handle else {
            return Ok(());
        };
        self.publish(writer).await
    }
}
