//! One side of a comparison: the entries that are reachable from a root, with their paths.

use std::collections::HashMap;

use bytes::Bytes;
use ozone_om_schema::{FileId, LinkKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRef, InodeRow, TreeEntry};
use prost::Message;

use super::cursor::{self, Place};
use crate::error::Result;
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::{self, StoredInode, bucket_layout};
use crate::store::rows::Rows;
use crate::tables;

/// Directory entries per scan.
const SCAN: usize = 128;
/// Capacity in bytes of the cache of paths, and the overhead of each path in it.
const PATH_CACHE: (usize, usize) = (4 << 20, 64);
/// A row that is read ahead counts once more for each such number of bytes.
const ROW_BYTES: usize = 512;

/// The entries of a directory that a walk has read ahead.
#[derive(Default)]
struct Listing {
    entries: std::vec::IntoIter<(Vec<u8>, StoredInode)>,
    is_complete: bool,
}

pub struct Tree<'a> {
    /// `None` for the empty tree.
    rows: Option<&'a dyn Rows>,
    root: DirRef,
    /// By directory id; `None` for a directory that is not in the tree.
    paths: HashMap<u64, Option<Bytes>>,
    path_bytes: usize,
    listings: HashMap<u64, Listing>,
    pub(super) rows_read: usize,
}

impl<'a> Tree<'a> {
    pub fn new(rows: Option<&'a dyn Rows>, root: DirRef) -> Self {
        let snapshot = rows.map_or(0, Rows::snapshot);
        Self {
            rows,
            root: DirRef { snapshot, ..root },
            paths: HashMap::new(),
            path_bytes: 0,
            listings: HashMap::new(),
            rows_read: 0,
        }
    }

    pub fn has_directory(&mut self, id: u64) -> Result<bool> {
        Ok(self.path(id)?.is_some())
    }

    pub(super) fn root_entry(&self) -> Result<Option<TreeEntry>> {
        let Some(rows) = self.rows else {
            return Ok(None);
        };
        let row = namespace::directory(&rows, &self.root)?.row;
        Ok(Some(entry(self.root, b"", b"", row)))
    }

    pub(super) fn entry(&mut self, place: &Place, row: InodeRow) -> Result<TreeEntry> {
        let path = self.path(place.id)?.ok_or_else(cursor::invalid)?;
        Ok(entry(self.dir(place.id), &path, &place.name, row))
    }

    pub(super) fn lookup(&mut self, place: &Place) -> Result<Option<StoredInode>> {
        let (Some(rows), true) = (self.rows, self.has_directory(place.id)?) else {
            return Ok(None);
        };
        self.rows_read += 1;
        namespace::child(&rows, &self.dir(place.id), &place.name)
    }

    /// Returns the entry that follows `after`. The calls for one directory must proceed in order.
    pub(super) fn next_child(&mut self, after: &Place) -> Result<Option<(Vec<u8>, StoredInode)>> {
        let (rows, dir) = (self.rows.ok_or_else(cursor::invalid)?, self.dir(after.id));
        let listing = self.listings.entry(after.id).or_default();
        if listing.entries.as_slice().is_empty() && !listing.is_complete {
            let page = bucket_layout::of(&dir).children(rows, &dir, &after.name, SCAN)?;
            let bytes: usize = page.iter().map(|(_, it)| it.row.encoded_len()).sum();
            self.rows_read += 1 + page.len() + bytes / ROW_BYTES;
            listing.is_complete = page.len() < SCAN;
            listing.entries = page.into_iter();
        }
        let next = listing.entries.next();
        if next.is_none() {
            self.listings.remove(&after.id);
        }
        Ok(next)
    }

    /// Returns the name of a hard-linked inode that follows `after`. It may be outside the tree.
    pub(super) fn next_link(&mut self, object: ObjectId, after: Place) -> Result<Option<Place>> {
        // In an object store, the table holds versions.
        let Some(rows) = self.rows.filter(|_| !self.root.is_object_store()) else {
            return Ok(None);
        };
        let file = FileId::new(self.root.bucket(), object);
        let after = LinkKey::new(file, ObjectId(after.id), after.name);
        self.rows_read += 1;
        let mut found = tables::LINK.scan_keys(rows, &file.links().after(&after), 1)?;
        Ok(found.pop().map(|link| Place {
            id: link.directory.0,
            name: link.name,
        }))
    }

    /// Returns the parent and the name of a directory.
    pub(super) fn place_of(&mut self, id: u64) -> Result<Option<Place>> {
        let Some(rows) = self.rows else {
            return Ok(None);
        };
        self.rows_read += 1;
        let (volume, bucket) = (self.root.volume(), self.root.bucket());
        let found = namespace::directory_location(&rows, volume, bucket, ObjectId(id))?;
        Ok(found.map(|location| Place {
            id: location.parent_id,
            name: location.name.to_vec(),
        }))
    }

    fn dir(&self, parent_id: u64) -> DirRef {
        DirRef {
            parent_id,
            ..self.root
        }
    }

    /// Returns the path of a directory, with a slash after each name.
    pub fn path(&mut self, directory: u64) -> Result<Option<Bytes>> {
        let (mut id, mut names) = (directory, Vec::new());
        let above = loop {
            if id == self.root.parent_id {
                break self.rows.map(|_| Bytes::new());
            }
            match self.paths.get(&id) {
                Some(known) if id == directory => return Ok(known.clone()),
                Some(known) => break known.clone(),
                None if names.len() > MAX_DEPTH => return Err(namespace::too_deep()),
                None => {}
            }
            let Some(place) = self.place_of(id)? else {
                break None;
            };
            id = place.id;
            names.push(place.name);
        };
        let below = names.iter().rev().flat_map(|name| name.iter().chain(b"/"));
        let path: Option<Bytes> = above
            .as_ref()
            .map(|above| above.iter().chain(below).copied().collect());
        if self.path_bytes > PATH_CACHE.0 {
            (self.paths, self.path_bytes) = (HashMap::new(), 0);
        }
        if self.paths.insert(directory, path.clone()).is_none() {
            self.path_bytes += PATH_CACHE.1 + path.as_ref().map_or(0, Bytes::len);
        }
        Ok(path)
    }
}

pub(super) fn entry(dir: DirRef, dir_path: &[u8], name: &[u8], row: InodeRow) -> TreeEntry {
    let path = Bytes::from([dir_path, name].concat());
    TreeEntry {
        r#ref: Some(InodeRef {
            dir: Some(dir),
            name: path.slice(dir_path.len()..),
            object_id: row.object_id,
        }),
        path,
        row: Some(row),
    }
}
