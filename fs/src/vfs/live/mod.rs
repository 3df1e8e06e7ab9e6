//! The live tree: the root, volumes, buckets, and the current content of buckets.
//!
//! Each group of system calls is a component in its own module.

pub(crate) mod assembly;
pub(crate) mod attributes;
pub(super) mod create;
mod dir;
mod editors;
mod io;
mod lookup;
pub(crate) mod open;
mod remove;

use std::sync::Arc;

use nix::libc;
use ozone_macros::boxed_async;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::handles::HandleTable;
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::cache::inode::draft::Edit;
use crate::cache::inode::table::InodeTable;
use crate::cache::write_buffer::request::Write;
use crate::data::publish::Publisher;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::vfs::arguments::{Changes, FileRange, NewNode, Seek, Target};
use crate::vfs::listing::Sink;
use crate::vfs::live::attributes::Attributes;
use crate::vfs::live::create::Creator;
use crate::vfs::live::dir::Directories;
use crate::vfs::live::editors::Editors;
use crate::vfs::live::io::FileIo;
use crate::vfs::live::lookup::Lookups;
use crate::vfs::live::open::Opener;
use crate::vfs::live::remove::Remover;
use crate::vfs::resource::Resource;
use crate::vfs::tree::Tree;
use crate::wire::InodeKind;
use crate::wire::{DirRef, InodeRef, XAttr};

/// Passes each call to the component that serves it.
pub(crate) struct LiveTree {
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,
    opener: Arc<Opener>,
    lookups: Arc<Lookups>,
    attributes: Arc<Attributes>,
    directories: Arc<Directories>,
    io: Arc<FileIo>,
    creator: Arc<Creator>,
    remover: Arc<Remover>,
    publisher: Arc<Publisher>,
    editors: Editors,
}

impl LiveTree {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        handles: &Arc<HandleTable>,
        opener: &Arc<Opener>,
        lookups: &Arc<Lookups>,
        attributes: &Arc<Attributes>,
        directories: &Arc<Directories>,
        io: &Arc<FileIo>,
        creator: &Arc<Creator>,
        remover: &Arc<Remover>,
        publisher: &Arc<Publisher>,
        editors: Editors,
    ) -> Self {
        Self {
            inodes: inodes.clone(),
            handles: handles.clone(),
            opener: opener.clone(),
            lookups: lookups.clone(),
            attributes: attributes.clone(),
            directories: directories.clone(),
            io: io.clone(),
            creator: creator.clone(),
            remover: remover.clone(),
            publisher: publisher.clone(),
            editors,
        }
    }
}

#[boxed_async]
impl LiveTree {
    /// Opens a file that an earlier server has created for the same request.
    pub(super) async fn open_created(
        &self,
        caller: &Caller,
        ino: u64,
        flags: i32,
    ) -> Result<Opened> {
        let is_draft = self
            .inodes
            .get(ino)?
            .with_row(|row| !row.draft_key.is_empty());
        let opened = self.opener.open(caller, ino, flags).await?;
        self.editors.opened(caller, opened.handle, is_draft).await?;
        self.opener.note_user(caller, opened.handle, true).await;
        Ok(opened)
    }

    /// Replaces the range `to` by the content of a file in any tree, from the given offset. Returns the number of bytes.
    pub(super) async fn copy_range(
        &self,
        caller: &Caller,
        from: (InodeRef, u64),
        to: FileRange,
    ) -> Result<u64> {
        self.editors
            .edit((caller, None), to.handle, Edit::Other, || {
                self.io.copy_range(caller, from, to)
            })
            .await
    }
}

impl Tree for LiveTree {
    type Dir = Arc<Inode>;

    async fn lookup(&self, caller: &Caller, dir: Arc<Inode>, name: &[u8]) -> Result<LookupReply> {
        let list_ahead = |dir: &Arc<Inode>| self.directories.list_ahead(caller, dir);
        self.lookups.lookup(caller, dir, name, list_ahead).await
    }

    fn forget(&self, ino: u64, count: u64) {
        self.inodes.forget(ino, count);
    }

    async fn get_attr(&self, ino: u64) -> Result<AttrReply> {
        self.lookups.get_attr(ino, false).await
    }

    async fn stat(&self, ino: u64) -> Result<AttrReply> {
        self.lookups.get_attr(ino, true).await
    }

    async fn read_link(&self, ino: u64) -> Result<Bytes> {
        self.lookups.read_link(ino).await
    }

    async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        self.attributes.get_xattr(ino, name).await
    }

    async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>> {
        self.attributes.xattrs(ino).await
    }

    fn resource(&self, ino: u64) -> Result<Resource> {
        let inode = self.inodes.get(ino)?;
        Ok(Resource::of(&inode))
    }

    fn statfs_dir(&self, ino: u64) -> Result<DirRef> {
        let inode = self.inodes.get(ino)?;
        Ok(match inode.is_directory() {
            true => inode.children(),
            false => inode.parent(),
        })
    }

    async fn open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened> {
        self.attributes.record_access(caller, ino, flags).await;
        let opened = self.opener.open(caller, ino, flags).await?;
        self.editors.opened(caller, opened.handle, false).await?;
        self.opener.note_user(caller, opened.handle, false).await;
        Ok(opened)
    }

    async fn pin_file(&self, caller: &Caller, ino: u64) -> Result<Option<BoxFuture<'static, ()>>> {
        let Some(inode) = self.inodes.peek(ino) else {
            return Ok(None);
        };
        let opener = self.opener.clone();
        opener.pin(caller, &inode).await?;
        Ok(Some(Box::pin(async move {
            opener.drop_reference(&inode, None).await;
        })))
    }

    async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        self.io.read(handle, offset, len).await
    }

    async fn seek(&self, handle: u64, offset: u64, whence: Seek) -> Result<u64> {
        self.io.seek(handle, offset, whence).await
    }

    async fn release(&self, handle: u64) -> Result<()> {
        self.editors.release(handle).await
    }

    fn open_dir(&self, dir: Arc<Inode>) -> Result<u64> {
        self.directories.open_dir(dir)
    }

    async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        self.directories
            .read_dir(caller, handle, position, plus, sink)
            .await
    }

    fn release_dir(&self, handle: u64) {
        self.handles.remove_dir(handle);
    }

    async fn read_pages(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        self.io.read_pages(handle, offset, len).await
    }

    async fn lookup_self(&self, ino: u64) -> Result<AttrReply> {
        self.lookups.lookup_self(ino).await
    }

    async fn parent_of(&self, ino: u64) -> Result<u64> {
        self.lookups.parent_of(ino).await
    }

    fn kernel_view<T>(&self, ino: u64, change: impl FnOnce(&mut KernelView) -> T) -> Option<T> {
        Some(change(&mut self.inodes.peek(ino)?.kernel_view.lock()))
    }

    fn lock_bucket(&self, handle: u64) -> Result<Option<u64>> {
        let file = self.handles.file(handle)?;
        Ok(Some(file.inode.parent().bucket_id))
    }

    async fn set_attr(&self, caller: &Caller, ino: u64, changes: Changes) -> Result<AttrReply> {
        let file = changes
            .handle
            .map(|it| self.handles.usable_file(it))
            .transpose()?;
        let (file, resized) = (
            file.as_deref(),
            changes.size.and_then(|_| self.inodes.peek(ino)),
        );
        let attrs = match &resized {
            Some(object) if object.is_in_object_store() => {
                self.editors.truncate(caller, object, file, changes).await?
            }
            _ => self.attributes.set_attr(caller, ino, file, changes).await?,
        };
        if resized.is_some() {
            self.opener.note_edit(caller, ino).await;
        }
        Ok(attrs)
    }

    async fn set_xattr(&self, caller: &Caller, ino: u64, xattr: XAttr, flags: i32) -> Result<()> {
        self.attributes.set_xattr(caller, ino, xattr, flags).await
    }

    async fn remove_xattr(&self, caller: &Caller, ino: u64, name: Bytes) -> Result<()> {
        self.attributes.remove_xattr(caller, ino, name).await
    }

    async fn create_node(
        &self,
        caller: &Caller,
        dir: Arc<Inode>,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        if node.kind == InodeKind::File && dir.children().is_object_store() {
            // The release of its handle publishes the file.
            let (attrs, opened) =
                Box::pin(self.create(caller, dir, name, node, libc::O_WRONLY | libc::O_EXCL))
                    .await?;
            let released = Box::pin(self.release(opened.handle)).await;
            return released
                .map(|()| attrs)
                .inspect_err(|_| self.forget(attrs.attr.ino, 1));
        }
        let is_file = node.kind == InodeKind::File;
        let attrs = self.creator.create_node(caller, dir, name, node).await?;
        if is_file {
            self.opener.note_edit(caller, attrs.attr.ino).await;
        }
        Ok(attrs)
    }

    async fn create(
        &self,
        caller: &Caller,
        dir: Arc<Inode>,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let (attrs, opened) = self.creator.create(caller, dir, name, node, flags).await?;
        self.editors.opened(caller, opened.handle, true).await?;
        self.opener.note_user(caller, opened.handle, true).await;
        Ok((attrs, opened))
    }

    async fn create_tmpfile(
        &self,
        caller: &Caller,
        dir: Arc<Inode>,
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let (attrs, opened) = self
            .creator
            .create_tmpfile(caller, dir, node, flags)
            .await?;
        self.opener.note_user(caller, opened.handle, true).await;
        Ok((attrs, opened))
    }

    async fn link(
        &self,
        caller: &Caller,
        ino: u64,
        dir: Arc<Inode>,
        name: &[u8],
    ) -> Result<AttrReply> {
        let is_unnamed = self.inodes.get(ino)?.is_unlinked();
        let attrs = self.creator.link(caller, ino, dir, name).await?;
        if is_unnamed {
            self.opener.note_edit(caller, ino).await;
        }
        Ok(attrs)
    }

    async fn unlink(&self, caller: &Caller, dir: Arc<Inode>, name: &[u8]) -> Result<()> {
        self.remover.remove(caller, dir, name, false).await
    }

    async fn rmdir(&self, caller: &Caller, dir: Arc<Inode>, name: &[u8]) -> Result<()> {
        self.remover.remove(caller, dir, name, true).await
    }

    async fn rename(
        &self,
        caller: &Caller,
        from: (Arc<Inode>, &[u8]),
        to: (Arc<Inode>, &[u8]),
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        // The caller expects all clients to find the content under its new name.
        self.publisher.publish_at(&from.0, from.1).await?;
        if target == Target::Exchange {
            self.publisher.publish_at(&to.0, to.1).await?;
        }
        self.remover
            .rename(caller, from, to, target, whiteout)
            .await
    }

    async fn write(&self, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        let kind = if write.from_mapping {
            Edit::Mapped
        } else {
            Edit::Written
        };
        let (edit, change) = (kind(write.offset, &data), || {
            self.io.write(caller, write, data.clone())
        });
        self.editors
            .edit((caller, write.lock_owner), write.handle, edit, change)
            .await?;
        // For cached writes the kernel sends the fsync itself.
        if write.durable && self.handles.file(write.handle)?.direct {
            self.fsync(write.handle).await?;
        }
        Ok(())
    }

    async fn copy_source(&self, handle: u64) -> Result<InodeRef> {
        self.io.copy_source(handle).await
    }

    async fn fallocate(&self, caller: &Caller, range: FileRange, mode: i32) -> Result<()> {
        self.editors
            .edit((caller, None), range.handle, Edit::Other, || {
                self.io.fallocate(caller, range, mode)
            })
            .await
    }

    async fn flush(&self, caller: &Caller, handle: u64, lock_owner: u64) -> Result<()> {
        let file = self.handles.file(handle)?;
        match self.editors.closes(caller, &file, lock_owner).await {
            None => self.io.flush(handle).await,
            Some(true) => {
                self.io.flush(handle).await?;
                self.publisher.publish(&file.inode).await
            }
            // Any child closes inherited descriptors at its exec, and must not wait for a stuck file.
            Some(false) => Ok(()),
        }
    }

    async fn fsync(&self, handle: u64) -> Result<()> {
        let file = self.handles.file(handle)?;
        // First, so that a queued publication shares the batch of the commit.
        let published = self.publisher.publish_shared(&file.inode).await;
        self.io.fsync(handle).await.and(published)
    }

    async fn fsync_dir(&self, handle: u64) -> Result<()> {
        self.directories.fsync_dir(handle).await
    }
}
