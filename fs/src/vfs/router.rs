//! Routes each call to the [`Tree`] that owns its inode or handle (docs/design/caching.md).
//!
//! Only this file knows all kinds of trees: which numbers they own, the directories where one tree leads into another,
//! and the errors for operations across trees. Dispatch is static and allocates nothing.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use nix::errno::Errno;
use ozone_client::acl;
use ozone_macros::boxed_async;

use crate::assembly::Base;
use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::cache::numbers::{SNAPSHOT_HANDLES, SNAPSHOT_INODES, SNAPSHOTS};
use crate::cache::snapshot_inodes::{object_of, slot_bits};
use crate::cache::write_buffer::request::Write;
use crate::data::write::AdmittedWrite;
use crate::disk_cache::{STATUS_XATTR, WARMUP_XATTR};
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::ledger::change::Change;
use crate::write_back::approvals::checked_name;

use crate::kernel::entries::LookupReply;
use crate::vfs::Vfs;
use crate::vfs::arguments::{
    Changes, FileRange, Name, NewNode, Seek, Target, check_name, leads_to_snapshots,
};
use crate::vfs::listing::Sink;
use crate::vfs::live::LiveTree;
use crate::vfs::live::attributes::xattr::visible_names;
use crate::vfs::resource::Resource;
use crate::vfs::snapshot::SnapshotTree;
use crate::vfs::tree::Tree;
use crate::wire::{DirRef, GuardedCall, InodeKind, XAttr};

/// Shortest copy that shares extents, in bytes. Sharing waits for the OM, while write-back buffers a small file.
const MIN_SHARED_COPY: u64 = 1 << 20;

/// The owner of an inode number or a handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TreeKind {
    Live,
    Snapshots,
}

impl TreeKind {
    pub(crate) fn of_inode(ino: u64) -> Self {
        match ino {
            SNAPSHOT_INODES.. => Self::Snapshots,
            _ => Self::Live,
        }
    }

    fn of_handle(handle: u64) -> Self {
        match handle {
            ..SNAPSHOT_HANDLES => Self::Live,

            SNAPSHOT_HANDLES.. => Self::Snapshots,
        }
    }
}

/// A directory, as the [`Tree::Dir`] of the tree that owns its entries.
enum Directory {
    Live(Arc<Inode>),
    Snapshots(u64),
}

/// One tree of each kind.
pub(super) struct Trees {
    live: LiveTree,
    snapshots: SnapshotTree,
}

impl Trees {
    pub(super) fn new(base: &Base, live: LiveTree) -> Self {
        Self {
            live,
            snapshots: SnapshotTree::new(
                &base.settings,
                &base.snapshot_inodes,
                &base.inodes,
                &base.positions,
                &base.sessions,
                &base.callers,
                &base.queue,
                &base.leases,
                &base.neighbours,
                &base.clock,
            ),
        }
    }
}

/// Evaluates `$call` with the tree of a [`TreeKind`], or with the tree and the content of a [`Directory`].
macro_rules! route {
    ($vfs:ident, $kind:expr, |$tree:ident| $call:expr) => {
        route!(@match $vfs, $kind, TreeKind, $tree, $call)
    };
    ($vfs:ident, $directory:expr, |$tree:ident, $dir:ident| $call:expr) => {
        route!(@match $vfs, $directory, Directory, $tree, $call, $dir)
    };
    (@match $vfs:ident, $value:expr, $enum:ident, $tree:ident, $call:expr $(, $dir:ident)?) => {
        match $value {
            $enum::Live $(($dir))? => { let $tree = &$vfs.trees.live; $call }
            $enum::Snapshots $(($dir))? => { let $tree = &$vfs.trees.snapshots; $call }
        }
    };
}

/// Whether the number means the same inode in every mount.
pub(crate) fn is_persistent(ino: u64) -> bool {
    TreeKind::of_inode(ino) == TreeKind::Live
}

/// If the `root` of a mount is in a snapshot, returns the bits that turn the mount's numbers into the live ones.
pub(super) fn snapshot_bits(root: u64) -> Option<u64> {
    slot_bits(root).filter(|_| TreeKind::of_inode(root) == TreeKind::Snapshots)
}

#[boxed_async]
impl Vfs {
    /// Whether the mount's root is in a snapshot.
    pub(crate) fn shows_one_snapshot(&self) -> bool {
        let root = self.nodes().root;
        snapshot_bits(root).is_some()
    }

    fn directory(&self, ino: u64) -> Result<Directory> {
        Ok(match TreeKind::of_inode(ino) {
            TreeKind::Snapshots => Directory::Snapshots(ino),

            TreeKind::Live => Directory::Live(self.inodes.get(ino)?),
        })
    }

    /// Looks up `name` in the directory `parent`. Counts one lookup if the name exists.
    pub(crate) async fn lookup(
        &self,
        caller: &Caller,
        parent: u64,
        name: &[u8],
    ) -> Result<LookupReply> {
        if let Err(too_long) = check_name(name) {
            return Box::pin(self.lookup_long(caller, parent, name))
                .await?
                .ok_or(too_long);
        }
        let attrs = match name {
            b"." => self.lookup_number(parent).await?,
            b".." => {
                let above = self.parent_of(parent).await?;
                self.lookup_number(above).await?
            }
            _ => match self.directory(parent)? {
                Directory::Live(dir) if leads_to_snapshots(&dir, name) => {
                    self.trees.snapshots.enter(&dir)
                }
                Directory::Live(dir)
                    if name == SNAPSHOTS.as_bytes() && dir.children().bucket_id != 0 =>
                {
                    match Box::pin(self.trees.live.lookup(caller, dir.clone(), name)).await? {
                        LookupReply::Inode(stored) => stored,
                        LookupReply::Absent(_) => {
                            return Box::pin(self.trees.snapshots.enter_inner(&dir)).await;
                        }
                    }
                }
                dir => return route!(self, dir, |tree, dir| tree.lookup(caller, dir, name).await),
            },
        };
        Ok(LookupReply::Inode(attrs))
    }

    /// Looks up a name above the limit of filesystems. Only the key of an object can have such a part.
    async fn lookup_long(
        &self,
        caller: &Caller,
        parent: u64,
        name: &[u8],
    ) -> Result<Option<LookupReply>> {
        if !self.resource(parent)?.directory().is_object_store() {
            return Ok(None);
        }
        let dir = self.directory(parent)?;
        let found = route!(self, dir, |tree, dir| tree.lookup(caller, dir, name).await)?;
        Ok(matches!(found, LookupReply::Inode(_)).then_some(found))
    }

    /// Finds an inode by its number alone. Counts one lookup.
    pub(super) async fn lookup_number(&self, ino: u64) -> Result<AttrReply> {
        let kind = TreeKind::of_inode(ino);
        if kind == TreeKind::Live || slot_bits(ino).is_some() {
            return route!(self, kind, |tree| tree.lookup_self(ino).await);
        }
        let live = self.trees.live.lookup_self(object_of(ino)).await?.attr.ino;
        let dir = self.inodes.peek(live);
        self.forget(live, 1);
        let dir = dir.filter(|it| it.is_directory() && it.children().bucket_id != 0);
        Ok(self.trees.snapshots.enter(&*dir.ok_or(Errno::ESTALE)?))
    }

    /// Returns the number of the directory above an inode.
    pub(super) async fn parent_of(&self, ino: u64) -> Result<u64> {
        route!(self, TreeKind::of_inode(ino), |tree| tree
            .parent_of(ino)
            .await)
    }

    /// Creates a hard link. Fails with EROFS if either side is in a snapshot.
    pub(crate) async fn link(
        &self,
        caller: &Caller,
        ino: u64,
        parent: u64,
        name: &[u8],
    ) -> Result<AttrReply> {
        if let Some(linked) = Change::applied_earlier()? {
            let at = Name { parent, name };
            return self.repeat_entry(caller, at, InodeKind::File, linked).await;
        }
        check_name(name)?;
        let caller = &self
            .guarded(caller, GuardedCall::Move, parent, Some(name))
            .await?;
        let caller = &self.guarded(caller, GuardedCall::Move, ino, None).await?;
        let dir = match (TreeKind::of_inode(ino), self.directory(parent)) {
            (TreeKind::Live, Ok(dir @ Directory::Live(_))) => dir,

            (_, Err(error)) => return Err(error),
            (TreeKind::Live, Ok(Directory::Snapshots(_))) => {
                return self.inodes.get(ino).and(Err(Errno::EROFS.into()));
            }
            (TreeKind::Snapshots, _) => return Err(Errno::EROFS.into()),
        };
        route!(self, dir, |tree, dir| tree
            .link(caller, ino, dir, name)
            .await)
    }

    /// Renames atomically. Fails with EROFS if a snapshot is involved.
    pub(crate) async fn rename(
        &self,
        caller: &Caller,
        from: Name<'_>,
        to: Name<'_>,
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        if let Some(moved) = Change::applied_earlier()? {
            return self.repeat_rename(from, to, moved);
        }
        check_name(to.name)?;
        let caller = &self
            .guarded(caller, GuardedCall::Move, from.parent, Some(from.name))
            .await?;
        let caller = &self
            .guarded(caller, GuardedCall::Move, to.parent, Some(to.name))
            .await?;
        match (self.directory(from.parent)?, self.directory(to.parent)?) {
            (Directory::Live(old), Directory::Live(new)) => {
                let (tree, from, to) = (&self.trees.live, (old, from.name), (new, to.name));
                tree.rename(caller, from, to, target, whiteout).await
            }
            (Directory::Snapshots(_), _) | (_, Directory::Snapshots(_)) => Err(Errno::EROFS.into()),
        }
    }

    /// Creates a directory, device, pipe, socket, symbolic link or empty file. Counts one lookup.
    pub(crate) async fn create_node(
        &self,
        caller: &Caller,
        parent: u64,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        if let Some(created) = Change::applied_earlier()? {
            return Box::pin(self.repeat_node(caller, Name { parent, name }, node.kind, created))
                .await;
        }
        let checked = checked_name(
            &self.resource(parent)?.directory(),
            name,
            node.kind == InodeKind::Directory,
        );
        self.confirm(caller, GuardedCall::Write, parent, Some(&checked))
            .await?;
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| tree
            .create_node(caller, dir, name, node)
            .await)
    }

    /// Creates and opens a file with the `flags` of open(2). Counts one lookup.
    pub(crate) async fn create(
        &self,
        caller: &Caller,
        parent: u64,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        if let Some(created) = Change::applied_earlier()? {
            return Box::pin(self.repeat_create(caller, Name { parent, name }, flags, created))
                .await;
        }
        self.confirm(caller, GuardedCall::Write, parent, Some(name))
            .await?;
        if flags & nix::libc::O_ACCMODE != nix::libc::O_WRONLY {
            // Another host may create the file first.
            self.confirm(caller, GuardedCall::Read, parent, Some(name))
                .await?;
        }
        let dir = self.directory(parent)?;

        route!(self, dir, |tree, dir| {
            tree.create(caller, dir, name, node, flags).await
        })
    }

    /// Opens the file that an earlier server has created for this request.
    async fn repeat_create(
        &self,
        caller: &Caller,
        at: Name<'_>,
        flags: i32,
        created: u64,
    ) -> Result<(AttrReply, Opened)> {
        let attrs = self
            .repeat_entry(caller, at, InodeKind::File, created)
            .await?;
        let opened = self.trees.live.open_created(caller, created, flags).await;
        Ok((attrs, opened.inspect_err(|_| self.forget(created, 1))?))
    }

    /// Like [`Vfs::repeat_entry`]. In an object store, the release of a handle publishes a file.
    async fn repeat_node(
        &self,
        caller: &Caller,
        at: Name<'_>,
        kind: InodeKind,
        created: u64,
    ) -> Result<AttrReply> {
        let dir = self.inodes.peek(at.parent);
        if kind != InodeKind::File || !dir.is_some_and(|it| it.children().is_object_store()) {
            return self.repeat_entry(caller, at, kind, created).await;
        }
        let (attrs, opened) = self
            .repeat_create(caller, at, nix::libc::O_WRONLY, created)
            .await?;
        let released = self.release(opened.handle).await;
        released
            .map(|()| attrs)
            .inspect_err(|_| self.forget(created, 1))
    }

    /// Creates and opens a file without a name (`O_TMPFILE`). Counts one lookup.
    pub(crate) async fn create_tmpfile(
        &self,
        caller: &Caller,
        parent: u64,
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        self.confirm(caller, GuardedCall::Write, parent, None)
            .await?;
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| {
            tree.create_tmpfile(caller, dir, node, flags).await
        })
    }

    /// Removes a name that is not a directory.
    pub(crate) async fn unlink(&self, caller: &Caller, parent: u64, name: &[u8]) -> Result<()> {
        if Change::applied_earlier()?.is_some() {
            return Ok(());
        }
        let caller = &self
            .guarded(caller, GuardedCall::Delete, parent, Some(name))
            .await?;
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| tree.unlink(caller, dir, name).await)
    }

    /// Removes an empty directory, bucket or volume.
    pub(crate) async fn rmdir(&self, caller: &Caller, parent: u64, name: &[u8]) -> Result<()> {
        if Change::applied_earlier()?.is_some() {
            return Ok(());
        }
        let caller = &self
            .guarded(caller, GuardedCall::Delete, parent, Some(name))
            .await?;
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| tree.rmdir(caller, dir, name).await)
    }

    /// Opens a directory and returns its handle.
    pub(crate) fn open_dir(&self, ino: u64) -> Result<u64> {
        let dir = self.directory(ino)?;
        route!(self, dir, |tree, dir| tree.open_dir(dir))
    }

    /// Subtracts `count` lookups of an inode (FUSE FORGET).
    pub(crate) fn forget(&self, ino: u64, count: u64) {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.forget(ino, count))
    }

    /// Returns the attributes of an inode.
    pub(crate) async fn get_attr(&self, ino: u64) -> Result<AttrReply> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.get_attr(ino).await)
    }

    /// Like [`Self::get_attr`], but waits for no data that another mount has buffered.
    pub(crate) async fn stat(&self, ino: u64) -> Result<AttrReply> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.stat(ino).await)
    }

    /// Changes attributes and returns the new ones.
    pub(crate) async fn set_attr(
        &self,
        caller: &Caller,
        ino: u64,
        changes: Changes,
    ) -> Result<AttrReply> {
        if Change::applied_earlier()?.is_some() {
            return self.get_attr(ino).await;
        }
        if changes.handle.is_none() {
            self.confirm_change(caller, ino, changes.mode.is_some())
                .await?;
        }
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.set_attr(caller, ino, changes).await)
    }

    /// Returns the target of a symbolic link. Fails with EINVAL for other inodes.
    pub(crate) async fn read_link(&self, ino: u64) -> Result<Bytes> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.read_link(ino).await)
    }

    /// Returns the value of an extended attribute. Fails with ENODATA if it does not exist.
    pub(crate) async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        if name == STATUS_XATTR.as_bytes()
            && let Some(cache) = &self.disk_cache
        {
            return Ok(cache.status().await);
        }
        if name == WARMUP_XATTR.as_bytes()
            && let Some(cache) = &self.disk_cache
        {
            cache.begin_warmup();
            return Ok(Bytes::new());
        }
        self.overlays.detect(ino, name);
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.get_xattr(ino, name).await)
    }

    /// Returns the names of the extended attributes that `caller` may see, each terminated by a NUL.
    pub(crate) async fn list_xattrs(&self, caller: &Caller, ino: u64) -> Result<Bytes> {
        let kind = TreeKind::of_inode(ino);
        let xattrs = route!(self, kind, |tree| tree.xattrs(ino).await)?;
        Ok(visible_names(caller, &xattrs))
    }

    /// Sets an extended attribute with the `flags` of setxattr(2).
    pub(crate) async fn set_xattr(
        &self,
        caller: &Caller,
        ino: u64,
        xattr: XAttr,
        flags: i32,
    ) -> Result<()> {
        if Change::applied_earlier()?.is_some() {
            return Ok(());
        }
        self.confirm_change(caller, ino, acl::is_acl(&xattr.name))
            .await?;
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| {
            tree.set_xattr(caller, ino, xattr, flags).await
        })
    }

    /// Removes an extended attribute.
    pub(crate) async fn remove_xattr(&self, caller: &Caller, ino: u64, name: Bytes) -> Result<()> {
        if Change::applied_earlier()?.is_some() {
            return Ok(());
        }
        self.confirm_change(caller, ino, acl::is_acl(&name)).await?;
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree
            .remove_xattr(caller, ino, name)
            .await)
    }

    /// Returns the directory whose free space statfs(2) reports for the inode.
    pub(super) fn statfs_dir(&self, ino: u64) -> Result<DirRef> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.statfs_dir(ino))
    }

    /// Returns the resource on which the OM checks rights.
    pub(super) fn resource(&self, ino: u64) -> Result<Resource> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.resource(ino))
    }

    /// Updates the [alias](crate::cache::alias) state of an inode. Returns `None` if it has none.
    pub(super) fn kernel_view<T>(
        &self,
        ino: u64,
        change: impl FnOnce(&mut KernelView) -> T,
    ) -> Option<T> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.kernel_view(ino, change))
    }

    /// Opens a file with the `flags` of open(2).
    pub(super) async fn open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened> {
        self.authorize_open(caller, ino, flags).await?;
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.open(caller, ino, flags).await)
    }

    /// Lets a file outlive its name until the result is awaited. Returns `None` if the tree needs no pins.
    pub(super) async fn pin_file(
        &self,
        caller: &Caller,
        ino: u64,
    ) -> Result<Option<BoxFuture<'static, ()>>> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.pin_file(caller, ino).await)
    }

    /// Reads up to `len` bytes; fewer only at the end of the file.
    pub(crate) async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.read(handle, offset, len).await)
    }

    /// Reads for the kernel's page cache. Fails with EINTR to have the read repeated.
    pub(crate) async fn read_pages(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| {
            tree.read_pages(handle, offset, len).await
        })
    }

    /// Admits a write to the synchronous path, [`Vfs::buffer_write`]. Returns `None` if it needs [`Vfs::write`].
    pub(crate) fn admit_write(&self, write: Write) -> Result<Option<AdmittedWrite<'_>>> {
        match TreeKind::of_handle(write.handle) {
            TreeKind::Live => self.writer.admit_write(write),
            TreeKind::Snapshots => Ok(None),
        }
    }

    /// Writes `data`. May wait for a commit or for memory (backpressure).
    pub(crate) async fn write(&self, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        // A write-back is idempotent, and can take several commits.
        if !write.from_mapping && Change::applied_earlier()?.is_some() {
            // Only an object has a further step, its publication.
            if write.durable {
                return self.fsync(write.handle).await;
            }
            return Ok(());
        }
        let kind = TreeKind::of_handle(write.handle);
        route!(self, kind, |tree| tree.write(caller, write, data).await)
    }

    /// Allocates, zeroes or punches a range, by the `mode` of fallocate(2).
    pub(crate) async fn fallocate(
        &self,
        caller: &Caller,
        range: FileRange,
        mode: i32,
    ) -> Result<()> {
        if Change::applied_earlier()?.is_some() {
            return Ok(());
        }
        let kind = TreeKind::of_handle(range.handle);
        route!(self, kind, |tree| tree.fallocate(caller, range, mode).await)
    }

    /// Shares the extents of the file `handle` from `offset` on with the range `to`, and returns the number of bytes. After
    /// EOPNOTSUPP the kernel copies the data.
    pub(crate) async fn copy_range(
        &self,
        caller: &Caller,
        (handle, offset): (u64, u64),
        to: FileRange,
    ) -> Result<u64> {
        // The caller continues a short copy.
        if let Some(copied) = Change::copied_earlier()? {
            return Ok(copied);
        }
        if to.length < MIN_SHARED_COPY || TreeKind::of_handle(to.handle) != TreeKind::Live {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let kind = TreeKind::of_handle(handle);
        let source = route!(self, kind, |tree| Box::pin(tree.copy_source(handle)).await)?;
        Box::pin(self.trees.live.copy_range(caller, (source, offset), to)).await
    }

    /// Returns the offset for lseek(2) with SEEK_DATA or SEEK_HOLE.
    pub(crate) async fn seek(&self, handle: u64, offset: u64, whence: Seek) -> Result<u64> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.seek(handle, offset, whence).await)
    }

    /// Handles close(2) of one descriptor, and reports failed writes.
    pub(crate) async fn flush(&self, caller: &Caller, handle: u64, lock_owner: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| {
            tree.flush(caller, handle, lock_owner).await
        })
    }

    /// Makes all earlier writes durable.
    pub(crate) async fn fsync(&self, handle: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.fsync(handle).await)
    }

    /// Passes a handle of a file or a directory to the next server. Precedes the reply that gives it to the kernel.
    pub(crate) fn record_handle(&self, handle: u64) {
        match TreeKind::of_handle(handle) {
            TreeKind::Live => self.handles.record(handle),
            TreeKind::Snapshots => self.snapshot_inodes.record_handle(handle),
        }
    }

    /// Reverses [`Vfs::record_handle`], before the release.
    pub(crate) fn remove_handle_record(&self, handle: u64) {
        match TreeKind::of_handle(handle) {
            TreeKind::Live => self.handles.remove_record(handle),
            TreeKind::Snapshots => self.snapshot_inodes.remove_handle_record(handle),
        }
    }

    /// Frees a file handle after its last descriptor and mapping are gone.
    pub(crate) async fn release(&self, handle: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.release(handle).await)
    }

    /// Returns the bucket under which the OM stores the file's locks; `None` if they are local to the mount.
    pub(super) fn lock_bucket(&self, handle: u64) -> Result<Option<u64>> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.lock_bucket(handle))
    }

    /// Passes entries from `position` to `sink` until it is full. With `plus`, each counts as a lookup.
    pub(crate) async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        if position == 0 && self.emit_snapshot_dir(handle, plus, sink) {
            return Ok(());
        }
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| {
            tree.read_dir(caller, handle, position, plus, sink).await
        })
    }

    /// Makes the entries of a directory durable.
    pub(crate) async fn fsync_dir(&self, handle: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.fsync_dir(handle).await)
    }

    /// Frees a directory handle.
    pub(crate) fn release_dir(&self, handle: u64) {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.release_dir(handle))
    }
}
