//! Steps down the tree one directory at a time, for sums that must leave out some directories.

use std::sync::Arc;

use ozone_common::escape;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{BucketRow, Usage};

use super::tree::{MAX_CHILDREN, is_flat};
use super::{Child, Node, Result, View};

/// A bucket, a directory, or a prefix of an object store.
#[derive(Debug, Clone)]
pub(crate) struct Folder {
    pub(crate) bucket: Arc<BucketRow>,
    /// As requests to the OM spell it, with a slash at the end. Empty for the bucket itself.
    pub(crate) key: String,
    /// Unused in an object store.
    id: ObjectId,
    /// Of all that lies below it.
    pub(crate) usage: Usage,
}

/// The content of a [`Folder`].
pub(crate) struct Opened {
    /// Of its entries, without the content of its subdirectories.
    pub(crate) own: Usage,
    pub(crate) files: Vec<Child>,
    /// With their names.
    pub(crate) folders: Vec<(String, Folder)>,
    pub(crate) is_complete: bool,
}

impl Folder {
    pub(crate) fn of_bucket(bucket: BucketRow) -> Self {
        Self {
            key: String::new(),
            id: bucket.id().root(),
            usage: bucket.usage(),
            bucket: Arc::new(bucket),
        }
    }
}

impl View<'_> {
    /// Returns the folder of a `node` that has this `key`, unless the node is a file or lies above buckets.
    pub(crate) fn folder(&self, node: Node, key: String) -> Result<Option<Folder>> {
        let usage = self.usage(&node)?;
        let (id, bucket, key) = match node {
            Node::Bucket(bucket) => return Ok(Some(Folder::of_bucket(bucket))),
            Node::Directory(bucket, row) => {
                let key = escape::to_text(key.as_bytes()).into_owned();
                (row.id(), bucket, key)
            }
            Node::Prefix(bucket, prefix) => (bucket.id().root(), bucket, prefix),
            Node::Root | Node::Volume(_) | Node::Key(_) => return Ok(None),
        };
        Ok(Some(Folder {
            bucket: Arc::new(bucket),
            key,
            id,
            usage,
        }))
    }

    /// Returns the entries of `folder`. Its files are included only `with_files`, and at the top of a bucket.
    pub(crate) fn open(&self, folder: &Folder, with_files: bool) -> Result<Opened> {
        let (bucket, key) = (&folder.bucket, &folder.key);
        let entries = |with_files| match is_flat(bucket) {
            true => self.below_prefix(bucket, key.as_bytes(), with_files),
            false => self.in_directory(bucket, folder.id, with_files),
        };
        // The total of a bucket also has the versions and uploads of keys at any depth.
        let sums_files = key.is_empty();
        let (children, is_complete) = entries(with_files || sums_files)?;
        let (files, directories): (Vec<_>, Vec<_>) = children.into_iter().partition(|it| it.is_key);
        let sum = |children: &[Child]| children.iter().map(|it| it.usage).sum::<Usage>();
        let own = match sums_files || directories.len() >= MAX_CHILDREN {
            true => sum(&files),
            false => folder.usage - sum(&directories),
        };
        let below = |child: Child| {
            let (name, id) = match &child.directory {
                Some((name, id)) => (escape::to_text(name), *id),
                None => (child.name.as_str().into(), folder.id),
            };
            let below = Folder {
                bucket: bucket.clone(),
                key: format!("{key}{name}/"),
                id,
                usage: child.usage,
            };
            (child.name.clone(), below)
        };
        Ok(Opened {
            own,
            files,
            folders: directories.into_iter().map(below).collect(),
            is_complete,
        })
    }
}
