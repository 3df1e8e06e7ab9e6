//! Paths in the copy of the namespace, and their usage.

use ozone_kv::{Keys, ReadView};
use ozone_model::ContentUsage;
use ozone_om_schema::{self as tables, BucketIdKey, BucketKey, InodeKey, OBSERVED, VolumeKey};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{
    BucketRow, InodeKind, InodeRow, LocationRow, OwnerUsage, Usage, VolumeRow,
};

use super::{ROWS, Result, Total, View, file_key};

/// The subdirectories, and likewise the files, that one listing reads at most.
pub(super) const MAX_CHILDREN: usize = 10_000;
const MAX_DEPTH: usize = 1024;

/// The object of a path.
#[derive(Debug, Clone)]
pub(crate) enum Node {
    Root,
    Volume(VolumeRow),
    Bucket(BucketRow),
    Directory(BucketRow, Box<InodeRow>),
    /// The keys of an object store that begin with this text, which ends with a slash.
    Prefix(BucketRow, String),
    Key(InodeRow),
}

/// An entry of a [`Node`].
#[derive(Debug, Clone)]
pub(crate) struct Child {
    pub(crate) name: String,
    pub(crate) is_key: bool,
    /// The exact name and the id of a directory in a filesystem bucket.
    pub(crate) directory: Option<(Vec<u8>, ObjectId)>,
    pub(crate) usage: Usage,
}

pub(super) fn is_flat(bucket: &BucketRow) -> bool {
    bucket.id().is_object_store()
}

/// Returns the start of the keys of a bucket's files.
pub(super) fn rows_prefix(bucket: &BucketRow) -> Vec<u8> {
    if is_flat(bucket) {
        BucketKey::of_row(bucket).objects(b"").prefix().to_vec()
    } else {
        BucketIdKey::of_row(bucket).entries().prefix().to_vec()
    }
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// Collects up to [`MAX_CHILDREN`] entries of one kind.
fn collect(children: &mut Vec<Child>, (name, is_key): (&[u8], bool), usage: Usage) -> Result<bool> {
    children.push(Child {
        name: text(name),
        is_key,
        directory: None,
        usage,
    });
    Ok(children.len() < MAX_CHILDREN)
}

impl View<'_> {
    /// Does not follow bucket links.
    pub(crate) fn resolve(&self, path: &str) -> Result<Option<Node>> {
        let mut parts = path.trim_start_matches('/').splitn(3, '/');
        let [volume, bucket, key] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        if bucket.is_empty() {
            return match volume {
                "" => Ok(Some(Node::Root)),
                _ => Ok(tables::VOLUME
                    .get(self, &VolumeKey::new(volume))?
                    .map(Node::Volume)),
            };
        }
        match tables::BUCKET
            .get(self, &BucketKey::new(volume, bucket))?
            .filter(|it| !it.hidden)
        {
            None => Ok(None),
            Some(bucket) if key.is_empty() => Ok(Some(Node::Bucket(bucket))),
            Some(bucket) if is_flat(&bucket) => self.resolve_flat(bucket, key),
            Some(bucket) => self.resolve_in_tree(bucket, key),
        }
    }

    fn resolve_flat(&self, bucket: BucketRow, key: &str) -> Result<Option<Node>> {
        let full = BucketKey::of_row(&bucket).object(key.as_bytes());
        if let Some(row) = tables::KEY
            .get(self, &full)?
            .filter(|_| !key.ends_with('/'))
        {
            return Ok(Some(Node::Key(row)));
        }
        let node = Node::Prefix(bucket, format!("{}/", key.strip_suffix('/').unwrap_or(key)));
        Ok((self.usage(&node)?.names > 0).then_some(node))
    }

    fn resolve_in_tree(&self, bucket: BucketRow, key: &str) -> Result<Option<Node>> {
        let (mut found, mut names) = (
            None::<InodeRow>,
            key.split('/').filter(|name| !name.is_empty()).peekable(),
        );
        while let Some(name) = names.next() {
            let parent = found.map_or(bucket.id().root(), |row| row.id());
            let key = BucketIdKey::of_row(&bucket)
                .inode(parent)
                .child(name.as_bytes());
            found = tables::DIRECTORY.get(self, &key)?;
            if found.is_none() {
                let file = tables::FILE
                    .get(self, &key)?
                    .filter(|_| names.peek().is_none());
                return Ok(file
                    .map(|row| self.inode(&bucket, row))
                    .transpose()?
                    .map(Node::Key));
            }
        }
        Ok(Some(match found {
            Some(row) => Node::Directory(bucket, Box::new(row)),
            None => Node::Bucket(bucket),
        }))
    }

    /// Follows the name of a file that has several.
    pub(super) fn inode(&self, bucket: &BucketRow, row: InodeRow) -> Result<InodeRow> {
        match row.kind() {
            InodeKind::HardLink => Ok(tables::INODE
                .get(self, &BucketIdKey::of_row(bucket).inode(row.id()))?
                .unwrap_or(row)),
            _ => Ok(row),
        }
    }

    /// Returns the buckets at or below a node that is above directories.
    pub(crate) fn buckets(&self, node: &Node) -> Result<Vec<BucketRow>> {
        let keys = match node {
            Node::Root => Keys::all(),
            Node::Volume(volume) => BucketKey::in_volume(&volume.name),
            Node::Bucket(bucket) => return Ok(vec![bucket.clone()]),
            _ => return Ok(Vec::new()),
        };
        let rows = tables::BUCKET.scan(self, &keys, usize::MAX)?;
        Ok(rows
            .into_iter()
            .map(|(_, bucket)| bucket)
            .filter(|it| !it.hidden)
            .collect())
    }

    pub(crate) fn volumes(&self) -> Result<Vec<VolumeRow>> {
        Ok(tables::VOLUME
            .scan(self, &Keys::all(), usize::MAX)?
            .into_iter()
            .map(|(_, volume)| volume)
            .collect())
    }

    pub(crate) fn location(&self, bucket: &BucketRow, directory: ObjectId) -> Result<LocationRow> {
        Ok(tables::DIRECTORY_ID
            .get(self, &BucketIdKey::of_row(bucket).inode(directory))?
            .unwrap_or_default())
    }

    /// Returns the usage of all that lies below a node. Reads one row, or one for each bucket.
    pub(crate) fn usage(&self, node: &Node) -> Result<Usage> {
        match node {
            Node::Directory(bucket, row) => {
                Ok(self.location(bucket, row.id())?.usage.unwrap_or_default())
            }
            Node::Prefix(bucket, prefix) => {
                let full = [&rows_prefix(bucket), &prefix.as_bytes()[..prefix.len() - 1]].concat();
                let (parent, name) = full.split_at(
                    full.iter()
                        .rposition(|byte| *byte == b'/')
                        .map_or(0, |at| at + 1),
                );
                self.total(Total::Prefix { parent, name })
            }
            Node::Key(row) => Ok(Usage {
                names: 1,
                ..row.content_usage()
            }),
            above => Ok(self.buckets(above)?.iter().map(BucketRow::usage).sum()),
        }
    }

    /// Returns the entries of a node, the largest first, and whether these are all.
    pub(crate) fn children(&self, node: &Node, with_files: bool) -> Result<(Vec<Child>, bool)> {
        let container = |name: &str, usage| Child {
            name: name.to_owned(),
            is_key: false,
            directory: None,
            usage,
        };
        let (mut children, is_complete) = match node {
            Node::Root => {
                let volume = |volume: VolumeRow| {
                    Ok(container(
                        &volume.name.clone(),
                        self.usage(&Node::Volume(volume))?,
                    ))
                };
                (
                    self.volumes()?
                        .into_iter()
                        .map(volume)
                        .collect::<Result<_>>()?,
                    true,
                )
            }
            Node::Volume(_) => (
                self.buckets(node)?
                    .iter()
                    .map(|bucket| container(&bucket.name, bucket.usage()))
                    .collect(),
                true,
            ),
            Node::Bucket(bucket) if is_flat(bucket) => {
                self.below_prefix(bucket, b"", with_files)?
            }
            Node::Prefix(bucket, prefix) => {
                self.below_prefix(bucket, prefix.as_bytes(), with_files)?
            }
            Node::Bucket(bucket) => self.in_directory(bucket, bucket.id().root(), with_files)?,
            Node::Directory(bucket, row) => self.in_directory(bucket, row.id(), with_files)?,
            Node::Key(_) => (Vec::new(), true),
        };
        children.sort_by_key(|child| std::cmp::Reverse(child.usage.size));
        Ok((children, is_complete))
    }

    pub(super) fn in_directory(
        &self,
        bucket: &BucketRow,
        id: ObjectId,
        with_files: bool,
    ) -> Result<(Vec<Child>, bool)> {
        let directory = BucketIdKey::of_row(bucket).inode(id);
        let (mut directories, mut files) = (Vec::new(), Vec::new());
        let mut is_complete = tables::DIRECTORY.visit(self, directory.children(), |key, row| {
            let usage = self.location(bucket, row.id())?.usage.unwrap_or_default();
            directories.push(Child {
                name: text(key.name()),
                is_key: false,
                directory: Some((key.name().to_vec(), row.id())),
                usage,
            });
            Ok(directories.len() < MAX_CHILDREN)
        })?;
        if with_files {
            is_complete &= tables::FILE.visit(self, directory.children(), |key, row| {
                collect(
                    &mut files,
                    (key.name(), true),
                    self.usage(&Node::Key(self.inode(bucket, row)?))?,
                )
            })?;
        }
        directories.append(&mut files);
        Ok((directories, is_complete))
    }

    pub(super) fn below_prefix(
        &self,
        bucket: &BucketRow,
        prefix: &[u8],
        with_files: bool,
    ) -> Result<(Vec<Child>, bool)> {
        let mut rest = BucketKey::of_row(bucket).objects(prefix);
        let parent = rest.prefix();
        let (first, mut prefixes, mut files) = (
            Total::Prefix { parent, name: b"" }.key(),
            Vec::new(),
            Vec::new(),
        );
        let is_complete = self.visit_stored(&first, |key, usage| {
            collect(&mut prefixes, (&key[first.len() - 1..], false), usage)
        })?;
        // Single rows, so that each prefix is skipped with one seek.
        for _ in 0..if with_files { MAX_CHILDREN } else { 0 } {
            let Some((key, row)) = tables::KEY.scan(self, &rest, 1)?.pop() else {
                prefixes.append(&mut files);
                return Ok((prefixes, is_complete));
            };
            let name = &key.name()[prefix.len()..];
            rest = match name.iter().position(|byte| *byte == b'/') {
                // Keys are UTF-8, which never has this byte.
                Some(slash) => rest.after_name(&[&name[..=slash], &[0xff]].concat()),
                None => rest.after(&key),
            };
            if !name.is_empty() && !name.contains(&b'/') {
                collect(&mut files, (name, true), self.usage(&Node::Key(row))?)?;
            }
        }
        prefixes.append(&mut files);
        Ok((prefixes, is_complete && !with_files))
    }

    /// Returns the usage of each pair of user and group in each bucket.
    pub(crate) fn owners(&self) -> Result<Vec<OwnerUsage>> {
        Ok(tables::OWNER_USAGE
            .scan(self, &Keys::all(), usize::MAX)?
            .into_iter()
            .map(|(_, row)| row)
            .collect())
    }

    /// Returns `/volume/bucket`, or `None` if the bucket is gone.
    pub(crate) fn bucket_path(&self, volume: VolumeId, bucket: BucketId) -> Result<Option<String>> {
        let key = tables::BUCKET_ID.get(self, &BucketIdKey { volume, bucket })?;
        Ok(key.map(|key| key.to_string()))
    }

    /// Returns the path and the row of a file that has blocks. A file with several names is called `#` and its id.
    pub(crate) fn file(&self, object_id: u64) -> Result<Option<(String, InodeRow)>> {
        let Some(stored) = self.0.get(ROWS, &file_key(object_id))? else {
            return Ok(None);
        };
        let (table, key, row) = (
            OBSERVED[usize::from(stored[0])].0,
            &stored[1..],
            self.decoded(&stored)?.unwrap_or_default(),
        );
        if table == tables::KEY.spec() {
            return Ok(Some((text(key), row)));
        }
        let (name, directory) = if table == tables::FILE.spec() {
            let entry = tables::FILE.decode_key(key)?;
            (format!("/{}", text(entry.name())), entry.directory())
        } else {
            let inode = tables::INODE.decode_key(key)?;
            let object = inode.bucket.root();
            let name = row
                .noncurrent_name()
                .unwrap_or_else(|| format!("#{object_id}"));
            (format!("/{name}"), InodeKey { object, ..inode })
        };
        Ok(self
            .directory_path(directory)?
            .map(|path| (path + &name, row)))
    }

    /// Returns `None` for a directory in a deleted tree.
    pub(crate) fn directory_path(&self, directory: InodeKey) -> Result<Option<String>> {
        let InodeKey {
            volume,
            bucket,
            object: mut parent,
        } = directory;
        let mut below = String::new();
        for _ in 0..MAX_DEPTH {
            if parent == bucket.root() {
                return Ok(self.bucket_path(volume, bucket)?.map(|path| path + &below));
            }
            let Some(above) =
                tables::DIRECTORY_ID.get(self, &InodeKey::new(volume, bucket, parent))?
            else {
                break;
            };
            (below, parent) = (
                format!("/{}{below}", text(&above.name)),
                ObjectId(above.parent_id),
            );
        }
        Ok(None)
    }
}
