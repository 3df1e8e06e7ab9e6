//! Routes each call to the [`Tree`] that owns its inode or handle (docs/adr/0010).
//!
//! Only this file knows all kinds of trees: their ranges of numbers, the directories where one tree leads into another,
//! and the errors for operations across trees. Dispatch is static and allocates nothing.

use std::sync::Arc;

use bytes::Bytes;
use nix::errno::Errno;

use crate::cache::alias::KernelView;
use crate::cache::attr::AttrReply;
use crate::cache::backing_file::BackingRegistry;
use crate::cache::inode::Inode;
use crate::data::write::{AdmittedWrite, Write};
use crate::errno::Result;
use crate::objects::{ObjectPath, Objects};
use crate::vfs::access::Resource;
use crate::vfs::live::LiveTree;
use crate::vfs::live::attributes::Changes;
use crate::vfs::live::attributes::xattr::visible_names;
use crate::vfs::live::create::NewNode;
use crate::vfs::live::dir::Sink;
use crate::vfs::live::io::fallocate::FileRange;
use crate::vfs::live::lookup::{LookupReply, check_name};
use crate::vfs::live::open::Opened;
use crate::vfs::live::remove::rename::{Name, Target};
use crate::vfs::object::ObjectTree;
use crate::vfs::snapshot::SnapshotTree;
use crate::vfs::snapshot::inodes::SnapshotInodes;
use crate::vfs::tree::Tree;
use crate::vfs::{Caller, Vfs};
use crate::wire::{DirRef, XAttr};

// The first inode number and the first handle of each tree. The live tree has the numbers below these. Bit 63 of a node
// id marks an alias.
pub(crate) const SNAPSHOT_INODES: u64 = 1 << 48;
pub(crate) const OBJECT_INODES: u64 = 1 << 62;
pub(crate) const OBJECT_HANDLES: u64 = 1 << 62;
pub(crate) const SNAPSHOT_HANDLES: u64 = 1 << 63;

/// Name of the directory in a bucket's root that shows its snapshots.
pub(crate) const SNAPSHOTS: &str = ".snapshot";

/// The owner of an inode number or a handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TreeKind {
    Live,
    Snapshots,
    Objects,
}

impl TreeKind {
    pub(crate) fn of_inode(ino: u64) -> Self {
        match ino {
            _ if ino & OBJECT_INODES != 0 => Self::Objects,
            SNAPSHOT_INODES.. => Self::Snapshots,
            _ => Self::Live,
        }
    }

    fn of_handle(handle: u64) -> Self {
        match handle {
            ..OBJECT_HANDLES => Self::Live,
            OBJECT_HANDLES..SNAPSHOT_HANDLES => Self::Objects,
            SNAPSHOT_HANDLES.. => Self::Snapshots,
        }
    }
}

/// A directory, as the [`Tree::Dir`] of the tree that owns its entries.
enum Directory {
    Live(Arc<Inode>),
    Snapshots(u64),
    Objects(ObjectPath),
}

/// The inodes and handles of all trees except the live one.
#[derive(Default)]
pub(crate) struct Tables {
    snapshots: SnapshotInodes,
    objects: Objects,
}

impl Tables {
    /// Whether one of these trees holds the object `id` open at the OM.
    pub(crate) fn holds_open(&self, id: u64) -> bool {
        self.objects.is_open(id)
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
            $enum::Live $(($dir))? => { let $tree = $vfs.live_tree(); $call }
            $enum::Snapshots $(($dir))? => { let $tree = $vfs.snapshot_tree(); $call }
            $enum::Objects $(($dir))? => { let $tree = $vfs.object_tree(); $call }
        }
    };
}

/// Whether the number means the same inode in every mount.
pub(crate) fn is_persistent(ino: u64) -> bool {
    TreeKind::of_inode(ino) == TreeKind::Live
}

/// Fails with EROFS for a name that leads into another tree: it cannot be created, removed or replaced.
pub(crate) fn check_not_reserved(parent: &Inode, name: &[u8]) -> Result<()> {
    match leads_to_snapshots(parent, name) {
        true => Err(Errno::EROFS.into()),
        false => Ok(()),
    }
}

fn leads_to_snapshots(parent: &Inode, name: &[u8]) -> bool {
    let is_bucket_root =
        |dir: DirRef| dir.bucket_id != 0 && dir.parent_id == dir.bucket_id && dir.snapshot == 0;
    name == SNAPSHOTS.as_bytes() && parent.is_directory() && is_bucket_root(parent.children())
}

/// The trees, and the calls that can involve two of them.
impl Vfs {
    fn live_tree(self: &Arc<Self>) -> LiveTree<'_> {
        LiveTree { vfs: self }
    }

    fn snapshot_tree(&self) -> SnapshotTree<'_> {
        let snapshots = &self.tables.snapshots;
        SnapshotTree {
            vfs: self,
            snapshots,
        }
    }

    pub(crate) fn object_tree(&self) -> ObjectTree<'_> {
        let objects = &self.tables.objects;
        ObjectTree { vfs: self, objects }
    }

    /// Resolves a directory. The root of an object-store bucket is a live inode, but its entries are objects.
    fn directory(&self, ino: u64) -> Result<Directory> {
        Ok(match TreeKind::of_inode(ino) {
            TreeKind::Snapshots => Directory::Snapshots(ino),
            TreeKind::Objects => Directory::Objects(self.object_tree().directory(ino)?),
            TreeKind::Live => {
                let inode = self.inodes.get(ino)?;
                match inode.is_directory() && inode.children().is_object_store() {
                    true => Directory::Objects(self.object_tree().enter(&inode)?),
                    false => Directory::Live(inode),
                }
            }
        })
    }

    /// Looks up `name` in the directory `parent`. Counts one lookup if the name exists.
    pub async fn lookup(
        self: &Arc<Self>,
        caller: &Caller,
        parent: u64,
        name: &[u8],
    ) -> Result<LookupReply> {
        check_name(name)?;
        let kind = TreeKind::of_inode(parent);
        let attrs = match name {
            b"." => route!(self, kind, |tree| tree.lookup_self(parent).await)?,
            b".." => route!(self, kind, |tree| tree.lookup_parent(parent).await)?,
            _ => match self.directory(parent)? {
                Directory::Live(dir) if leads_to_snapshots(&dir, name) => {
                    self.snapshot_tree().enter(&dir)
                }
                dir => return route!(self, dir, |tree, dir| tree.lookup(caller, dir, name).await),
            },
        };
        Ok(LookupReply::Inode(attrs))
    }

    /// Creates a hard link. Fails with EPERM if either side is in an object store, else with EROFS if in a snapshot.
    pub async fn link(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        parent: u64,
        name: &[u8],
    ) -> Result<AttrReply> {
        check_name(name)?;
        let dir = match (TreeKind::of_inode(ino), self.directory(parent)) {
            (TreeKind::Live, Ok(dir @ Directory::Live(_))) => dir,
            (TreeKind::Objects, _) | (_, Ok(Directory::Objects(_))) => {
                return Err(Errno::EPERM.into());
            }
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

    /// Renames atomically. Fails with EXDEV into or out of an object store, else with EROFS if a snapshot is involved.
    pub async fn rename(
        self: &Arc<Self>,
        caller: &Caller,
        from: Name<'_>,
        to: Name<'_>,
        target: Target,
        whiteout: bool,
    ) -> Result<()> {
        check_name(to.name)?;
        match (self.directory(from.parent)?, self.directory(to.parent)?) {
            (Directory::Live(old), Directory::Live(new)) => {
                let (tree, from, to) = (self.live_tree(), (old, from.name), (new, to.name));
                tree.rename(caller, from, to, target, whiteout).await
            }
            (Directory::Objects(old), Directory::Objects(new)) => {
                let (tree, from, to) = (self.object_tree(), (old, from.name), (new, to.name));
                tree.rename(caller, from, to, target, whiteout).await
            }
            (Directory::Objects(_), _) | (_, Directory::Objects(_)) => Err(Errno::EXDEV.into()),
            (Directory::Snapshots(_), _) | (_, Directory::Snapshots(_)) => Err(Errno::EROFS.into()),
        }
    }
}

/// The calls that stay in one tree.
impl Vfs {
    /// Creates a directory, device, pipe, socket, symbolic link or empty file. Counts one lookup.
    pub async fn create_node(
        self: &Arc<Self>,
        caller: &Caller,
        parent: u64,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| tree
            .create_node(caller, dir, name, node)
            .await)
    }

    /// Creates and opens a file with the `flags` of open(2). Counts one lookup.
    pub async fn create(
        self: &Arc<Self>,
        caller: &Caller,
        parent: u64,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let dir = self.directory(parent)?;
        if let Directory::Objects(_) = dir {
            // The OM sees an object only when it is closed.
            self.authorize(caller, parent, nix::libc::W_OK, name)
                .await?;
        }
        route!(self, dir, |tree, dir| {
            tree.create(caller, dir, name, node, flags).await
        })
    }

    /// Creates and opens a file without a name (`O_TMPFILE`). Counts one lookup.
    pub async fn create_tmpfile(
        self: &Arc<Self>,
        caller: &Caller,
        parent: u64,
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| {
            tree.create_tmpfile(caller, dir, node, flags).await
        })
    }

    /// Removes a name that is not a directory.
    pub async fn unlink(self: &Arc<Self>, caller: &Caller, parent: u64, name: &[u8]) -> Result<()> {
        check_name(name)?;
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| tree.unlink(caller, dir, name).await)
    }

    /// Removes an empty directory, bucket or volume.
    pub async fn rmdir(self: &Arc<Self>, caller: &Caller, parent: u64, name: &[u8]) -> Result<()> {
        check_name(name)?;
        let dir = self.directory(parent)?;
        route!(self, dir, |tree, dir| tree.rmdir(caller, dir, name).await)
    }

    /// Opens a directory and returns its handle.
    pub fn open_dir(self: &Arc<Self>, ino: u64) -> Result<u64> {
        let dir = self.directory(ino)?;
        route!(self, dir, |tree, dir| tree.open_dir(dir))
    }

    /// Subtracts `count` lookups of an inode (FUSE FORGET).
    pub fn forget(self: &Arc<Self>, ino: u64, count: u64) {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.forget(ino, count))
    }

    /// Returns the attributes of an inode.
    pub async fn get_attr(self: &Arc<Self>, ino: u64) -> Result<AttrReply> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.get_attr(ino).await)
    }

    /// Changes attributes and returns the new ones.
    pub async fn set_attr(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        changes: Changes,
    ) -> Result<AttrReply> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.set_attr(caller, ino, changes).await)
    }

    /// Returns the target of a symbolic link. Fails with EINVAL for other inodes.
    pub async fn read_link(self: &Arc<Self>, ino: u64) -> Result<Bytes> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.read_link(ino).await)
    }

    /// Returns the value of an extended attribute. Fails with ENODATA if it does not exist.
    pub async fn get_xattr(self: &Arc<Self>, ino: u64, name: &[u8]) -> Result<Bytes> {
        self.detect_overlay(ino, name);
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.get_xattr(ino, name).await)
    }

    /// Returns the names of the extended attributes that `caller` may see, each terminated by a NUL.
    pub async fn list_xattrs(self: &Arc<Self>, caller: &Caller, ino: u64) -> Result<Bytes> {
        let kind = TreeKind::of_inode(ino);
        let xattrs = route!(self, kind, |tree| tree.xattrs(ino).await)?;
        Ok(visible_names(caller, &xattrs))
    }

    /// Sets an extended attribute with the `flags` of setxattr(2).
    pub async fn set_xattr(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        xattr: XAttr,
        flags: i32,
    ) -> Result<()> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| {
            tree.set_xattr(caller, ino, xattr, flags).await
        })
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        name: Bytes,
    ) -> Result<()> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree
            .remove_xattr(caller, ino, name)
            .await)
    }

    /// Returns the directory whose free space statfs(2) reports for the inode.
    pub(crate) fn statfs_dir(self: &Arc<Self>, ino: u64) -> Result<DirRef> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.statfs_dir(ino))
    }

    /// Returns the resource on which the OM checks rights. The root of an object store has keys, not entries.
    pub(crate) fn resource(self: &Arc<Self>, ino: u64) -> Result<Resource> {
        let kind = TreeKind::of_inode(ino);
        match (
            route!(self, kind, |tree| tree.resource(ino))?,
            self.directory(ino),
        ) {
            (Resource::Directory(_), Ok(Directory::Objects(root))) => Ok(Resource::Prefix(root)),
            (resource, _) => Ok(resource),
        }
    }

    /// Updates the [alias](crate::cache::alias) state of an inode. Returns `None` if it has none.
    pub(crate) fn kernel_view<T>(
        self: &Arc<Self>,
        ino: u64,
        change: impl FnOnce(&mut KernelView) -> T,
    ) -> Option<T> {
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree.kernel_view(ino, change))
    }

    /// Opens a file with the `flags` of open(2). `kernel` registers backing files for passthrough.
    pub(crate) async fn open(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        flags: i32,
        kernel: &dyn BackingRegistry,
    ) -> Result<Opened> {
        self.authorize_open(caller, ino, flags).await?;
        let kind = TreeKind::of_inode(ino);
        route!(self, kind, |tree| tree
            .open(caller, ino, flags, kernel)
            .await)
    }

    /// Reads up to `len` bytes; fewer only at the end of the file.
    pub async fn read(self: &Arc<Self>, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.read(handle, offset, len).await)
    }

    /// Reads for the kernel's page cache. Fails with EINTR to have the read repeated.
    pub(crate) async fn read_pages(
        self: &Arc<Self>,
        handle: u64,
        offset: u64,
        len: usize,
    ) -> Result<Bytes> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| {
            tree.read_pages(handle, offset, len).await
        })
    }

    /// Admits a write to the synchronous path, [`Vfs::buffer_write`]. Returns `None` if it needs [`Vfs::write`].
    pub fn admit_write(&self, write: Write) -> Result<Option<AdmittedWrite<'_>>> {
        match TreeKind::of_handle(write.handle) {
            TreeKind::Live => self.live_admit_write(write),
            TreeKind::Snapshots | TreeKind::Objects => Ok(None),
        }
    }

    /// Writes `data`. May wait for a commit or for memory (backpressure).
    pub async fn write(self: &Arc<Self>, caller: &Caller, write: Write, data: Bytes) -> Result<()> {
        let kind = TreeKind::of_handle(write.handle);
        route!(self, kind, |tree| tree.write(caller, write, data).await)
    }

    /// Allocates, zeroes or punches a range, by the `mode` of fallocate(2).
    pub async fn fallocate(
        self: &Arc<Self>,
        caller: &Caller,
        range: FileRange,
        mode: i32,
    ) -> Result<()> {
        let kind = TreeKind::of_handle(range.handle);
        route!(self, kind, |tree| tree.fallocate(caller, range, mode).await)
    }

    /// Returns the offset for lseek(2) with SEEK_DATA or SEEK_HOLE.
    pub async fn seek(self: &Arc<Self>, handle: u64, offset: u64, whence: i32) -> Result<u64> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.seek(handle, offset, whence).await)
    }

    /// Handles close(2) of one descriptor, and reports failed writes.
    pub async fn flush(
        self: &Arc<Self>,
        caller: &Caller,
        handle: u64,
        lock_owner: u64,
    ) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| {
            tree.flush(caller, handle, lock_owner).await
        })
    }

    /// Makes all earlier writes durable.
    pub async fn fsync(self: &Arc<Self>, handle: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.fsync(handle).await)
    }

    /// Frees a file handle after its last descriptor and mapping are gone.
    pub async fn release(self: &Arc<Self>, handle: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.release(handle).await)
    }

    /// Returns the bucket under which the OM stores the file's locks; `None` if they are local to the mount.
    pub(crate) fn lock_bucket(self: &Arc<Self>, handle: u64) -> Result<Option<u64>> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.lock_bucket(handle))
    }

    /// Passes entries from `position` to `sink` until it is full. With `plus`, each counts as a lookup.
    pub async fn read_dir(
        self: &Arc<Self>,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| {
            tree.read_dir(caller, handle, position, plus, sink).await
        })
    }

    /// Makes the entries of a directory durable.
    pub async fn fsync_dir(self: &Arc<Self>, handle: u64) -> Result<()> {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.fsync_dir(handle).await)
    }

    /// Frees a directory handle.
    pub fn release_dir(self: &Arc<Self>, handle: u64) {
        let kind = TreeKind::of_handle(handle);
        route!(self, kind, |tree| tree.release_dir(handle))
    }
}
