//! Finds the inodes of snapshots by their numbers, for [file handles](crate::vfs::export).

use bytes::Bytes;
use nix::errno::Errno;
use ozone_client::namespace::{dir_of, location_of};
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::snapshot_inodes::{Origin, View, object_of, slot_bits, snapshot_dir_of};
use crate::errno::Result;
use crate::vfs::snapshot::SnapshotTree;
use crate::wire::{self, DirRef, InodeRef};

#[boxed_async]
impl SnapshotTree {
    /// Returns an inode and counts one lookup. A `.snapshot` directory must be cached.
    pub(super) async fn find_number(&self, ino: u64) -> Result<AttrReply> {
        if let Some(node) = self.snapshots.lookup_cached(ino) {
            return Ok(self.attr_reply(&node));
        }
        let origin = self.snapshots.origin(ino)?;
        let (found, parent) = self.resolve(&origin, object_of(ino)).await?;
        let node = self.snapshots.insert_in(origin, parent, &found)?;
        Ok(self.attr_reply(&node))
    }

    /// Returns the number of the directory above an inode.
    pub(super) async fn find_parent(&self, ino: u64) -> Result<u64> {
        if slot_bits(ino).is_none() {
            return Ok(object_of(ino));
        }
        if let Ok(node) = self.snapshots.get(ino) {
            return Ok(node.parent);
        }
        let origin = self.snapshots.origin(ino)?;
        Ok(self.resolve(&origin, object_of(ino)).await?.1)
    }

    /// Returns an object with the number of its parent. Fails with ESTALE if the view does not show it.
    async fn resolve(&self, origin: &Origin, object: u64) -> Result<(wire::Inode, u64)> {
        let top = dir_of(&origin.entry)?;
        let root = top.with_parent(top.bucket().root());
        if object == top.parent_id {
            let live = match origin.view {
                View::PredecessorOf(live) => live,
                View::Bucket | View::Depth(_) => object,
            };
            return Ok((origin.entry.clone(), snapshot_dir_of(live)));
        }
        let (found, parent) = self.find_object(root, object).await?;
        // The walk ends at the entry of the view, or else yields the depth of the object.
        let (mut above, mut depth) = (parent, 1);
        while origin.view != View::Bucket && above != top.parent_id {
            if above == root.bucket_id {
                return match origin.view {
                    View::Depth(own) if own == depth => Ok((found, snapshot_dir_of(object))),
                    View::Depth(own) if own < depth => Ok((found, origin.number(parent))),
                    _ => Err(Errno::ESTALE.into()),
                };
            }
            (above, depth) = (self.find_object(root, above).await?.1, depth + 1);
        }
        Ok((found, origin.number(parent)))
    }

    /// Returns an object below the `root` of a snapshot, and the object id of its parent.
    async fn find_object(&self, root: DirRef, object_id: u64) -> Result<(wire::Inode, u64)> {
        let namespace = self.sessions.namespace();
        let location = if root.is_object_store() {
            namespace.locate_in(Some(root), object_id).await?
        } else {
            InodeRef {
                dir: Some(root),
                name: Bytes::new(),
                object_id,
            }
        };
        let found = namespace.get_attr(location).await?;
        let InodeRef { dir, name, .. } = location_of(&found)?;
        // A file has no name if it was unlinked but open.
        let dir = dir.filter(|_| !name.is_empty());
        Ok((found, dir.ok_or(Errno::ESTALE)?.parent_id))
    }
}
