//! The snapshot tree: `.snapshot` in a bucket and everything below it. The content of snapshots is read-only.

mod export;
mod inner;
mod read_ahead;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::data::Data;
use ozone_client::namespace::LookupResult;
use ozone_client::{FileReader, Namespace};
use ozone_common::clock::Clock;
use parking_lot::Mutex;

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::listing::PAGE;
use crate::cache::listing::positions::Positions;
use crate::cache::snapshot_inodes::listings::Listings;
use crate::cache::snapshot_inodes::names::SnapshotNames;
use crate::cache::snapshot_inodes::{Handle, Node, SnapshotInodes, View};
use crate::data::neighbours::Neighbours;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::session::callers::Callers;
use crate::session::sessions::Sessions;
use crate::settings::Settings;
use crate::vfs::arguments::{NewNode, Seek};
use crate::vfs::holes;
use crate::vfs::listing::{DirEntry, Sink, emit_dots};
use crate::vfs::live::attributes::xattr;
use crate::vfs::manage_snapshots;
use crate::vfs::manage_snapshots::Bucket;
use crate::vfs::resource::Resource;
use crate::vfs::snapshot::inner::Search;
use crate::vfs::tree::Tree;
use crate::wire::{self, DirRef, XAttr};
use crate::write_back_queue::WriteBackQueue;

/// How long the kernel may cache immutable names and attributes.
const IMMUTABLE_TTL: Duration = Duration::from_secs(3600);

/// The snapshots of all buckets.
pub(crate) struct SnapshotTree {
    snapshots: Arc<SnapshotInodes>,
    ttl: Duration,
    asks_om: bool,
    is_read_only: bool,
    queue: Arc<WriteBackQueue>,
    inodes: Arc<InodeTable>,
    positions: Arc<Positions>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    names: SnapshotNames,
    listings: Mutex<Listings>,
    neighbours: Arc<Neighbours>,
    clock: Arc<dyn Clock>,
}

impl SnapshotTree {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        snapshots: &Arc<SnapshotInodes>,
        inodes: &Arc<InodeTable>,
        positions: &Arc<Positions>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        queue: &Arc<WriteBackQueue>,
        leases: &Arc<Leases>,
        neighbours: &Arc<Neighbours>,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self {
            snapshots: snapshots.clone(),
            ttl: settings.ttl,
            asks_om: settings.asks_om,
            is_read_only: settings.read_only_snapshots,
            queue: queue.clone(),
            inodes: inodes.clone(),
            positions: positions.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            names: SnapshotNames::new(leases),
            listings: Mutex::new(Listings::new(settings.cached_inodes / 2)),
            neighbours: neighbours.clone(),
            clock: clock.clone(),
        }
    }

    /// Returns `.snapshot` of the directory `parent`. Counts one lookup.
    pub(super) fn enter(&self, parent: &Inode) -> AttrReply {
        let row = parent.with_row(Clone::clone);
        let node = self.snapshots.snapshot_dir(&parent.children(), row);
        self.attr_reply(&node)
    }

    /// Snapshots can be renamed and deleted, so only their content gets a long validity.
    fn attr_reply(&self, node: &Node) -> AttrReply {
        AttrReply::new(
            node.attr(),
            match node.is_snapshot_dir() || node.is_root() {
                true => self.ttl,
                false => IMMUTABLE_TTL,
            },
        )
    }

    /// Caches an entry of `parent`, and counts one lookup.
    fn entry(&self, parent: &Node, found: &wire::Inode, view: View) -> Result<AttrReply> {
        let node = self.snapshots.insert(parent, found, view)?;
        Ok(match parent.is_inner_snapshot_dir() {
            // The rights of each caller need a check.
            true => AttrReply::new(node.attr(), Duration::ZERO),
            false => self.attr_reply(&node),
        })
    }

    /// Fails with EROFS unless `ino` is a writable `.snapshot` in the root of a bucket.
    fn managed_bucket(&self, ino: u64) -> Result<Bucket> {
        let node = self.snapshots.get(ino)?;
        if self.is_read_only || !node.is_snapshot_dir() || node.is_inner_snapshot_dir() {
            return Err(Errno::EROFS.into());
        }
        let root = self.inodes.get(node.parent)?;
        Bucket::of(&root, &self.inodes)
    }

    fn emit(
        &self,
        parent: &Arc<Node>,
        entry: &wire::Inode,
        view: View,
        next: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<bool> {
        let (Some(location), Some(row)) = (&entry.r#ref, &entry.row) else {
            return Err(FsError::from(Errno::EPROTO));
        };
        let attrs = match plus {
            true => self.entry(parent, entry, view)?,
            false => AttrReply::new(
                Attr::of(self.snapshots.number(parent, entry, view)?, row),
                Duration::ZERO,
            ),
        };
        let full = sink(DirEntry {
            name: &location.name,
            next,
            attr: attrs.attr,
            valid: attrs.valid,
        });
        if full && plus {
            self.snapshots.forget(attrs.attr.ino, 1);
        }
        Ok(full)
    }

    fn data_of(&self, handle: &Handle) -> Data {
        self.sessions.data_for(handle.user.get().cloned())
    }

    fn reader<'a>(&self, handle: &'a Handle) -> &'a FileReader {
        handle.reader(|| self.data_of(handle).reader(handle.node.found()))
    }
}

impl Tree for SnapshotTree {
    type Dir = u64;

    async fn lookup(&self, caller: &Caller, dir: u64, name: &[u8]) -> Result<LookupReply> {
        let parent = self.snapshots.get(dir)?;
        let dir = parent.children;
        // Below the root of a bucket, each lookup of a snapshot also checks the way down to the directory.
        let may_cache = parent.is_snapshot_dir() && !parent.is_inner_snapshot_dir();
        let key = (may_cache && !self.asks_om).then_some((dir.bucket_id, name, caller.uid));
        let cached = key.and_then(|key| self.names.find(key));
        if let Some(found) = cached.or_else(|| self.find_listed(&parent, name)) {
            return self
                .entry(&parent, &found, View::Bucket)
                .map(LookupReply::Inode);
        }
        let issued = self.inodes.request_epoch();
        let found = self
            .callers
            .call_as(caller, |ns| async move { ns.find(dir, name).await })
            .await?;
        match found {
            LookupResult::Inode(root) if parent.is_inner_snapshot_dir() => {
                let search = Search::new(dir);
                Ok(match self.inner_entry(caller, &search, &root).await? {
                    Some((found, view)) => LookupReply::Inode(self.entry(&parent, &found, view)?),
                    None => LookupReply::Absent(Duration::ZERO),
                })
            }
            LookupResult::Inode(found) => {
                if let Some(key) = key {
                    self.names.insert(key, &found, issued);
                }
                Box::pin(self.list_ahead(caller, &parent, &found)).await;
                self.entry(&parent, &found, View::Bucket)
                    .map(LookupReply::Inode)
            }
            LookupResult::Absent { .. } if parent.is_snapshot_dir() => {
                Ok(LookupReply::Absent(Duration::ZERO))
            }
            LookupResult::Absent { .. } => Ok(LookupReply::Absent(IMMUTABLE_TTL)),
        }
    }

    async fn lookup_self(&self, ino: u64) -> Result<AttrReply> {
        self.find_number(ino).await
    }

    async fn parent_of(&self, ino: u64) -> Result<u64> {
        self.find_parent(ino).await
    }

    async fn create_node(
        &self,
        caller: &Caller,
        dir: u64,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        let bucket = self.managed_bucket(dir)?;
        manage_snapshots::create(&self.callers, caller, &bucket, name, node.kind).await?;
        match Box::pin(self.lookup(caller, dir, name)).await? {
            LookupReply::Inode(attrs) => Ok(attrs),
            LookupReply::Absent(_) => Err(Errno::ENOENT.into()),
        }
    }

    async fn rmdir(&self, caller: &Caller, dir: u64, name: &[u8]) -> Result<()> {
        let bucket = self.managed_bucket(dir)?;
        manage_snapshots::delete(&self.callers, caller, &bucket, name).await
    }

    fn forget(&self, ino: u64, count: u64) {
        self.snapshots.forget(ino, count);
    }

    async fn get_attr(&self, ino: u64) -> Result<AttrReply> {
        let node = self.snapshots.get(ino)?;
        Ok(AttrReply::new(node.attr(), IMMUTABLE_TTL))
    }

    async fn read_link(&self, ino: u64) -> Result<Bytes> {
        let node = self.snapshots.get(ino)?;
        match node.row().kind() {
            wire::InodeKind::Symlink => Ok(node.row().symlink_target),
            _ => Err(Errno::EINVAL.into()),
        }
    }

    async fn get_xattr(&self, ino: u64, name: &[u8]) -> Result<Bytes> {
        let node = self.snapshots.get(ino)?;
        xattr::check(name)?;
        if name.starts_with(b"user.") && node.row().withholds_xattrs {
            return Err(Errno::EACCES.into());
        }
        let found = node
            .row()
            .xattrs
            .into_iter()
            .find(|xattr| xattr.name == name);
        found
            .map(|xattr| xattr.value)
            .ok_or_else(|| Errno::ENODATA.into())
    }

    async fn xattrs(&self, ino: u64) -> Result<Vec<XAttr>> {
        Ok(self.snapshots.get(ino)?.row().xattrs)
    }

    fn resource(&self, ino: u64) -> Result<Resource> {
        let node = self.snapshots.get(ino)?;
        Ok(match node.is_directory() {
            true => Resource::Directory(node.children),
            false => Resource::File(node.found().r#ref.unwrap_or_default()),
        })
    }

    fn statfs_dir(&self, ino: u64) -> Result<DirRef> {
        let node = self.snapshots.get(ino)?;
        let file = node.found().r#ref.filter(|_| !node.is_directory());
        Ok(file.and_then(|it| it.dir).unwrap_or(node.children))
    }

    async fn open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened> {
        if flags & libc::O_ACCMODE != libc::O_RDONLY || flags & libc::O_TRUNC != 0 {
            return Err(Errno::EROFS.into());
        }
        let user = self.callers.other_user(caller).await;
        let handle = self.snapshots.open(self.snapshots.get(ino)?);
        if let Some(user) = user {
            self.snapshots.handle(handle)?.user.get_or_init(|| user);
        }
        Ok(Opened {
            handle,
            keep_cache: true,
            direct: false,
        })
    }

    async fn read(&self, handle: u64, offset: u64, len: usize) -> Result<Bytes> {
        let handle = self.snapshots.handle(handle)?;
        let node = &handle.node;
        let left = node.size.saturating_sub(offset);
        let len = len.min(usize::try_from(left).unwrap_or(usize::MAX));
        if len == 0 {
            return Ok(Bytes::new());
        }
        let fetched = match offset {
            0 => Box::pin(self.take_neighbour(&handle)).await,
            _ => None,
        };
        let data = match fetched {
            Some(content) => content.slice(..len.min(content.len())),
            None => self.reader(&handle).read(offset, len).await?,
        };
        // The kernel would pad a short read with zeros.
        match data.len() == len {
            true => Ok(data),
            false => Err(Errno::EIO.into()),
        }
    }

    async fn seek(&self, handle: u64, offset: u64, whence: Seek) -> Result<u64> {
        let handle = self.snapshots.handle(handle)?;
        let reader = self.reader(&handle);
        let run_at = |at| async move { Ok(reader.run_at(at).await?) };
        holes::seek(handle.node.size, offset, whence, run_at).await
    }

    async fn copy_source(&self, handle: u64) -> Result<wire::InodeRef> {
        match self.resource(self.snapshots.handle(handle)?.node.ino)? {
            Resource::File(location) => Ok(location),
            Resource::Directory(_) => Err(Errno::EISDIR.into()),
        }
    }

    async fn release(&self, handle: u64) -> Result<()> {
        self.snapshots.close(handle);
        Ok(())
    }

    fn open_dir(&self, dir: u64) -> Result<u64> {
        let node = self.snapshots.get(dir)?;
        match node.is_directory() {
            true => Ok(self.snapshots.open(node)),
            false => Err(Errno::ENOTDIR.into()),
        }
    }

    async fn read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        let handle = self.snapshots.handle(handle)?;
        let node = &handle.node;
        let mut cursor = handle.cursor.lock().await;
        if position == 0 {
            *cursor = Default::default();
        }
        if emit_dots(node.attr(), node.parent, position, sink) {
            return Ok(());
        }
        let (dir, views) = (node.children, &handle.views);
        let fetch = |after: Bytes| async move {
            let issued = self.inodes.request_epoch();
            if node.is_inner_snapshot_dir() {
                let found = self.inner_entries(caller, dir, &after).await?;
                *views.lock() = found
                    .iter()
                    .map(|(entry, view)| (entry.snapshot, *view))
                    .collect();
                return Ok((
                    found.into_iter().map(|(entry, _)| entry).collect(),
                    false,
                    issued,
                ));
            }
            let call = |ns: Namespace| {
                let after = after.clone();
                async move { ns.read_dir(dir, &after, PAGE).await }
            };
            let (entries, more) = self.callers.call_as(caller, call).await?;
            self.note_listed(node, &entries);
            Ok((entries, more, issued))
        };
        let emit = |entry: &wire::Inode, next, _| {
            let view = views.lock().get(&entry.snapshot).copied();
            self.emit(node, entry, view.unwrap_or_default(), next, plus, sink)
        };
        cursor.walk(&self.positions, position, fetch, emit).await
    }

    fn release_dir(&self, handle: u64) {
        self.snapshots.close(handle);
    }
}
