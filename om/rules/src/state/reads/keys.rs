//! Reads of the object interface: GetKeyInfo, ReadKey and ListKeys.
//!
//! A filesystem-optimized bucket is listed depth first from the start key, so keys are ordered component by component.
//! An object-store bucket is listed in byte order.

use ozone_om_schema::FileId;
use ozone_proto::namespace::GetExtentsRequest;
use ozone_proto::namespace::{BucketRow, DirRef, Inode, InodeRow};
use ozone_proto::om::{
    KeyArgs, KeyInfo, ListKeysRequest, ListKeysResponse, ReadKeyRequest, ReadKeyResponse,
};
use ozone_proto::version;

use super::{PAGE_BYTES, reply_size};
use crate::error::Result;
use crate::state::arrival;
use crate::state::content::file_map;
use crate::state::lifecycle;
use crate::state::namespace::cursor::{Order, TreeCursor};
use crate::state::namespace::{self, bucket_layout, flat, key_path, versions};
use crate::state::reads::key_info::{self, Names};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of keys in one reply.
const MAX_PAGE: usize = 1000;
/// Maximum number of extents in the reply to ReadKey.
const READ_EXTENTS: u32 = 2048;

/// GetKeyInfo and LookupKey. As in Apache Ozone, a trailing slash is optional for a directory and never matches a file.
pub fn info(args: &KeyArgs, rows: &impl Rows) -> Result<KeyInfo> {
    describe(args, !args.head_op(), rows).map(|(key, _)| key)
}

/// Also returns the stored row.
fn describe(args: &KeyArgs, with_locations: bool, rows: &impl Rows) -> Result<(KeyInfo, InodeRow)> {
    let root = root_of(&args.volume_name, &args.bucket_name, rows)?;
    let found = key_path::resolve(rows, &root, &args.key_name)?.filter(|(.., found)| {
        namespace::is_dir(&found.row) || !bucket_layout::of(&root).is_directory_name(&args.key_name)
    });
    let Some((dir, name, found)) = found else {
        return Err(key_path::explain_absence(rows, &root, &args.key_name)?);
    };
    let mut row = found.row.clone();
    let inode_ref = namespace::inode(&dir, &name, super::inode::without_map(row.clone()));
    let names = Names {
        volume: &args.volume_name,
        bucket: &args.bucket_name,
        key: version::split(&args.key_name).0,
    };
    if !with_locations {
        row.extents.clear();
    } else {
        let file = FileId::of(&dir, &row);
        row.extents = file_map::read(rows, file, &row, 0, u64::MAX, MAX_PAGE)?.0;
    }
    let is_versioned = row.object_version.is_some() || versions::setting(rows, &root)?.is_some();
    let version_id = is_versioned.then(|| row.version_id().to_string());
    let ancestors_ms = arrival::date_of_ancestors(rows, &root, names.key)?;
    let key = KeyInfo {
        version_id,
        arrival_time: Some(arrival::of_key(&row, ancestors_ms)),
        expiry: lifecycle::expiry(rows, &root, names.key, &row)?,
        ..key_info::of(names, row, Some(inode_ref))
    };
    Ok((key, found.row))
}

/// Returns the attributes of a key, without its blocks. The empty key is the root of the bucket.
pub fn status(args: &KeyArgs, rows: &impl Rows) -> Result<KeyInfo> {
    let (volume, bucket, key) = (&*args.volume_name, &*args.bucket_name, &*args.key_name);
    let inode = if key.is_empty() {
        let found = namespace::bucket(rows, volume, bucket)?;
        let row = InodeRow {
            owner: found.owner,
            ..found.inode.unwrap_or_default()
        };
        namespace::inode(
            &namespace::inside_volume(found.volume_id),
            found.name.as_bytes(),
            row,
        )
    } else {
        let found = key_path::resolve(rows, &root_of(volume, bucket, rows)?, key)?;
        let (dir, name, found) = found.ok_or_else(|| key_path::not_found(key))?;
        namespace::inode(&dir, &name, super::inode::without_map(found.row))
    };
    let row = inode.row.clone().unwrap_or_default();
    Ok(key_info::of(
        Names {
            volume,
            bucket,
            key,
        },
        row,
        Some(inode),
    ))
}

/// Returns the bucket's root, tagged with the snapshot that `rows` belongs to.
fn root_of(volume: &str, bucket: &str, rows: &impl Rows) -> Result<DirRef> {
    Ok(DirRef {
        snapshot: rows.snapshot(),
        ..namespace::root_of(rows, volume, bucket)?
    })
}

/// The root of the bucket as a key.
pub fn root(args: &KeyArgs, rows: &impl Rows) -> Result<KeyInfo> {
    let dir = root_of(&args.volume_name, &args.bucket_name, rows)?;
    let row = namespace::directory(rows, &dir)?.row;
    let names = Names {
        volume: &args.volume_name,
        bucket: &args.bucket_name,
        key: &args.key_name,
    };
    let inode_ref = namespace::inode(&dir, b"", row.clone());
    Ok(key_info::of(names, row, Some(inode_ref)))
}

/// ReadKey: the key, and as much of its extent map as fits into one reply.
pub fn read(request: &ReadKeyRequest, rows: &impl Rows) -> Result<ReadKeyResponse> {
    let (mut key, row) = describe(&request.key_args, false, rows)?;
    key.key_location_list.clear();
    let inode_ref = key.inode.as_ref().and_then(|inode| inode.r#ref.clone());
    let map = match key.is_file() {
        true => Some(super::inode::extents_of(
            &GetExtentsRequest {
                r#ref: inode_ref,
                limit: READ_EXTENTS,
                ..Default::default()
            },
            row,
            rows,
        )?),
        false => None,
    };
    Ok(ReadKeyResponse {
        key_info: Some(key),
        map,
    })
}

/// ListKeys: directories (with a trailing `/`) and files, in the order of the walk. The keys of a link name its source.
pub fn list(request: &ListKeysRequest, rows: &impl Rows) -> Result<ListKeysResponse> {
    let bucket = namespace::bucket(rows, &request.volume_name, &request.bucket_name)?;
    let root = root_of(&bucket.volume, &bucket.name, rows)?;
    let limit = match usize::try_from(request.count()).unwrap_or(0) {
        0 => MAX_PAGE,
        count => count.min(MAX_PAGE),
    };
    let [start, prefix] =
        [request.start_key(), request.prefix()].map(|it| key_path::stored(rows, &root, it));
    let mut walk = PageBuilder {
        rows,
        bucket: &bucket,
        start: &start,
        prefix: &prefix,
        limit,
        found: Vec::new(),
        bytes: 0,
        truncated: false,
    };
    bucket_layout::of(&root).list_keys(&root, &mut walk)?;
    Ok(ListKeysResponse {
        key_info: walk.found,
        is_truncated: Some(walk.truncated),
    })
}

/// Builds one page of ListKeys.
pub struct PageBuilder<'a> {
    rows: &'a dyn Rows,
    bucket: &'a BucketRow,
    start: &'a [u8],
    prefix: &'a [u8],
    limit: usize,
    found: Vec<KeyInfo>,
    /// Approximate encoded size of `found`.
    bytes: usize,
    truncated: bool,
}

impl PageBuilder<'_> {
    /// Lists an object-store bucket.
    pub fn keys(&mut self, root: &DirRef) -> Result<()> {
        let bucket = flat::bucket_key(self.rows, root)?;
        let keys = bucket
            .objects(self.prefix)
            .after(&bucket.object(self.start));
        for (key, value) in tables::KEY.scan_encoded(self.rows, &keys, self.limit + 1)? {
            let name = key.name();
            let row = tables::KEY.decode(&value)?;
            let inode = namespace::inode(root, name, super::inode::without_map(row));
            self.offer(name, inode);
            if self.truncated {
                break;
            }
        }
        Ok(())
    }

    /// Lists a filesystem bucket. The keys with one prefix are adjacent in the walk, so it seeks to the first and ends
    /// after the last. The cost of a page therefore does not depend on the size of the bucket.
    pub fn tree(&mut self, root: &DirRef) -> Result<()> {
        let from = match self.is_after_start(self.prefix) {
            true => self.prefix,
            false => self.start,
        };
        // One scan covers the start key, the page, and the key that proves its truncation.
        let mut cursor = TreeCursor::new(self.rows, *root, Order::Name, from, self.limit + 2);
        while !self.truncated
            && let Some((name, row)) = cursor.next_in_tree()?
        {
            let (path, id) = (cursor.key(), row.id());
            let inside = path.starts_with(self.prefix);
            if !inside && !self.prefix.starts_with(path) {
                break;
            }
            if inside && self.is_after_start(path) {
                let row = super::inode::without_map(row);
                self.offer(path, namespace::inode(&cursor.dir(), &name, row));
            }
            if path.ends_with(b"/") {
                cursor.descend(id, from);
            }
        }
        Ok(())
    }

    /// Compares component by component, which is the order of the walk. `a/` sorts directly after `a`.
    fn is_after_start(&self, path: &[u8]) -> bool {
        let order = components(path).cmp(components(self.start));
        order.then(path.len().cmp(&self.start.len())).is_gt() || self.start.is_empty()
    }

    /// Adds a key, or marks the page as truncated if it is full.
    fn offer(&mut self, path: &[u8], inode: Inode) {
        // The reply contains the attributes twice: in the key and in its inode.
        let reply_size = 2 * (path.len() + inode.row.as_ref().map_or(0, reply_size));
        let full = self.found.len() == self.limit || self.bytes + reply_size > PAGE_BYTES;
        if full && !self.found.is_empty() {
            self.truncated = true;
            return;
        }
        self.bytes += reply_size;
        self.push(path, inode);
    }

    fn push(&mut self, path: &[u8], inode: Inode) {
        let names = Names {
            volume: &self.bucket.volume,
            bucket: &self.bucket.name,
            key: &key_path::shown(&namespace::bucket_root(self.bucket), path),
        };
        let row = inode.row.clone().unwrap_or_default();
        self.found.push(key_info::of(names, row, Some(inode)));
    }
}

fn components(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.strip_suffix(b"/").unwrap_or(key).split(|b| *b == b'/')
}
