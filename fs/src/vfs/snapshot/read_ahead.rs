//! Listings ahead of lookups, and the read-ahead across small files, as in the live tree (docs/design/data-path.md).

use bytes::Bytes;
use ozone_client::data::Data;

use crate::cache::inode::Version;
use crate::cache::snapshot_inodes::listings::Listed;
use crate::cache::snapshot_inodes::{Handle, Node, object_of};
use crate::data::neighbours::{Reading, Wanted, is_small};
use crate::host::caller::Caller;
use crate::vfs::snapshot::SnapshotTree;
use crate::wire::{self, InodeKind};

/// The first read of a file in a snapshot.
struct SnapshotReading<'a> {
    tree: &'a SnapshotTree,
    handle: &'a Handle,
    found: wire::Inode,
}

impl Reading for SnapshotReading<'_> {
    type Sibling = Listed;

    fn place(&self) -> (u64, u64, Bytes) {
        let name = self.found.r#ref.as_ref().map(|it| it.name.clone());
        let node = &self.handle.node;
        (node.ino, node.parent, name.unwrap_or_default())
    }

    fn following(&self, name: &[u8], limit: usize) -> Vec<Listed> {
        let dir = self.found.r#ref.as_ref().and_then(|it| it.dir);
        let listings = self.tree.listings.lock();
        listings.following(&dir.unwrap_or_default(), name, limit)
    }

    fn id(&self, sibling: &Listed) -> u64 {
        let own = self.handle.node.ino;
        own - object_of(own) + sibling.object
    }

    fn wanted(&self, sibling: &Listed) -> Option<Wanted> {
        let known = self.tree.snapshots.get(self.id(sibling));
        let found = (!known.is_ok_and(|it| it.was_read())).then(|| sibling.found())?;
        let is_wanted = found.row.as_ref().is_some_and(is_small);
        is_wanted.then_some((found, self.version()))
    }

    fn own(&self) -> Option<Wanted> {
        Some((self.found.clone(), self.version()))
    }

    fn version(&self) -> Version {
        Version::in_snapshot(self.handle.node.children.snapshot)
    }

    fn data(&self) -> Data {
        self.tree.data_of(self.handle)
    }
}

impl SnapshotTree {
    /// Returns the file `name` if a listing has shown it. A mount whose kernel checks no rights must ask the OM.
    pub(super) fn find_listed(&self, parent: &Node, name: &[u8]) -> Option<wire::Inode> {
        let now = (!self.asks_om).then(|| self.clock.monotonic())?;
        let listed = self.listings.lock().find(&parent.children, name, now);
        listed.map(|it| it.found())
    }

    pub(super) fn note_listed(&self, dir: &Node, entries: &[wire::Inode]) {
        if !dir.is_snapshot_dir() {
            let now = self.clock.monotonic();
            self.listings.lock().insert(&dir.children, entries, now);
        }
    }

    /// Called when the OM has `found` an entry of `parent`. After several files, lists those that follow.
    pub(super) async fn list_ahead(&self, caller: &Caller, parent: &Node, found: &wire::Inode) {
        let is_file = |row: &wire::InodeRow| row.kind() != InodeKind::Directory;
        if self.asks_om || !found.row.as_ref().is_some_and(is_file) {
            return;
        }
        let (dir, now) = (parent.children, self.clock.monotonic());
        let limit = self.listings.lock().count_miss(&dir, now);
        let Some((limit, location)) = limit.zip(found.r#ref.as_ref()) else {
            return;
        };
        let namespace = self.callers.namespace(caller).await;
        // Without it, each lookup goes to the OM, which also reports the errors.
        if let Ok((entries, _)) = namespace.read_dir(dir, &location.name, limit).await {
            self.note_listed(parent, &entries);
        }
    }

    /// Called for a read at the start of a file. Returns its content if that was fetched ahead, and starts to fetch others.
    pub(super) async fn take_neighbour(&self, handle: &Handle) -> Option<Bytes> {
        let found = handle.node.begin_reading().then(|| handle.node.found())?;
        found.row.as_ref().filter(|row| is_small(row))?;
        let reading = SnapshotReading {
            tree: self,
            handle,
            found,
        };
        let fetched = self.neighbours.take(&reading).await?;
        handle.reader(|| fetched.reader);
        fetched.content
    }
}
