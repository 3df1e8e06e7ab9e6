//! Turns the object ids in the requests of mounts into paths.
//!
//! The names are read before the request runs, so they include the directories that it removes. A batch then adds the names
//! that each of its parts gives, for the parts that follow.

use std::collections::HashMap;

use bytes::Bytes;
use ozone_proto::namespace::{DirRef, InodeRef};
use ozone_telemetry::audit::shortened;

use crate::error::{Result, unless_refused};
use crate::state::limits::{MAX_DEPTH, MAX_ITEMS_READ};
use crate::state::namespace::{self, Level, ROOT_ID, Slot, links};
use crate::state::target::Target;
use crate::store::rows::Rows;

/// A [`Target`] that outlives its request.
#[derive(Clone)]
pub(super) enum Named {
    Text(String),
    /// A name in a directory, or with an empty one the directory itself.
    Entry(DirRef, Bytes),
    Inode(DirRef, InodeRef),
}

impl Named {
    pub(super) fn of(target: Target<'_>) -> Self {
        let entry = |dir: Option<&DirRef>, name: &Bytes| Some((*dir?, name.clone()));
        let entry = match target {
            Target::Entry(dir, name) | Target::EntryInBucket(dir, name) => entry(dir, name),
            Target::Listing(page) => {
                entry(page.dir.as_ref(), &page.prefix.clone().unwrap_or_default())
            }
            Target::Blocks(dir) => entry(dir, &Bytes::new()),
            Target::Inode(Some(inode)) => entry(inode.dir.as_ref(), &inode.name),
            _ => None,
        };
        // The live tree does not know the paths in a snapshot.
        match (entry.filter(|(dir, _)| dir.snapshot == 0), target) {
            (Some((dir, _)), Target::Inode(Some(inode))) => Self::Inode(dir, inode.clone()),
            (Some((dir, name)), _) => Self::Entry(dir, name),
            (None, _) => Self::Text(shortened(&target.to_string())),
        }
    }
}

/// The bucket, or 0 above the buckets, and the object id.
type Node = (u64, u64);

const ROOT: Node = (0, ROOT_ID);

fn node_of(dir: &DirRef) -> Node {
    match namespace::id_of(dir) {
        id if id == dir.bucket_id || dir.volume_id == 0 => (0, id),
        id => (dir.bucket_id, id),
    }
}

/// The directory and the name of each known inode.
#[derive(Default)]
pub(super) struct Paths(HashMap<Node, (Node, Bytes)>);

impl Paths {
    /// Reads the names of the targets, and of the directories above them.
    pub(super) fn read(rows: &impl Rows, targets: &[Named]) -> Result<Self> {
        let mut paths = Self::default();
        for target in targets {
            match target {
                Named::Text(_) => {}
                Named::Entry(dir, _) => paths.read_directory(rows, *dir)?,
                Named::Inode(dir, inode) => paths.read_inode(rows, dir, inode)?,
            }
        }
        Ok(paths)
    }

    /// The id decides, because a client can send any name with it.
    fn read_inode(&mut self, rows: &impl Rows, dir: &DirRef, inode: &InodeRef) -> Result<()> {
        if self.0.contains_key(&(dir.bucket_id, inode.object_id)) {
            return Ok(());
        }
        let Some(found) = unless_refused(namespace::find(rows, inode))? else {
            return Ok(());
        };
        let (dir, name): (_, Bytes) = match &found.slot {
            Slot::Volume(name) | Slot::Bucket { bucket: name, .. } => (*dir, name.clone().into()),
            Slot::Key { name, .. } | Slot::Prefix(name) => (*dir, name.clone().into()),
            Slot::Draft(_) => (*dir, found.row.draft_key.clone()),
            _ => match links::current_name(rows, inode, &found)? {
                Some((parent, name)) => (dir.with_parent(parent), name.into()),
                None => return Ok(()),
            },
        };
        self.0
            .insert((dir.bucket_id, inode.object_id), (node_of(&dir), name));
        self.read_directory(rows, dir)
    }

    fn read_directory(&mut self, rows: &impl Rows, mut dir: DirRef) -> Result<()> {
        while !self.0.contains_key(&node_of(&dir)) && self.0.len() < MAX_ITEMS_READ {
            let above: Option<(DirRef, Bytes)> = match namespace::level(&dir) {
                Level::Root => None,
                Level::Volume(volume) => namespace::volume_by_id(rows, volume)?
                    .map(|it| (DirRef::default(), it.name.into())),
                Level::Bucket {
                    volume,
                    bucket,
                    parent,
                } if parent == bucket.root() => namespace::bucket_by_id(rows, volume, bucket)?
                    .map(|it| (namespace::inside_volume(volume.0), it.name.into())),
                Level::Bucket {
                    volume,
                    bucket,
                    parent,
                } => {
                    let location = namespace::directory_location(rows, volume, bucket, parent)?;
                    location.map(|it| {
                        (
                            DirRef {
                                parent_id: it.parent_id,
                                ..dir
                            },
                            it.name,
                        )
                    })
                }
            };
            let Some((parent, name)) = above else { break };
            self.0.insert(node_of(&dir), (node_of(&parent), name));
            dir = parent;
        }
        Ok(())
    }

    /// Records that an inode has got a name.
    pub(super) fn set(&mut self, inode: &InodeRef) {
        if let Some(dir) = &inode.dir {
            let place = (node_of(dir), inode.name.clone());
            self.0.insert((dir.bucket_id, inode.object_id), place);
        }
    }

    /// Returns the path. It begins with `#7` if the inode with the id 7 has no known name.
    pub(super) fn show(&self, target: &Named) -> String {
        let (mut node, mut names) = match target {
            Named::Text(text) => return text.clone(),
            Named::Entry(dir, name) => (node_of(dir), vec![name]),
            Named::Inode(dir, inode) => ((dir.bucket_id, inode.object_id), Vec::new()),
        };
        while let Some((parent, name)) = self.0.get(&node).filter(|_| names.len() <= MAX_DEPTH) {
            names.push(name);
            node = *parent;
        }
        names.retain(|name| !name.is_empty());
        let mut path = match node {
            ROOT if names.is_empty() => "/".to_owned(),
            ROOT => String::new(),
            (_, id) => format!("#{id}"),
        };
        for name in names.into_iter().rev() {
            path.push('/');
            path.push_str(&String::from_utf8_lossy(name));
        }
        shortened(&path)
    }
}
