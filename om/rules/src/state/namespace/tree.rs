//! The filesystem-optimized layout. A bucket is a tree, and entries are keyed by their parent's id. Keys of the object
//! interface are paths in that tree.

use ozone_om_schema::{ChildKey, EntryKey};
use ozone_proto::namespace::DirRef;
use ozone_proto::version;

use super::bucket_layout::Layout;
use super::cursor::DirectoryCursor;
use super::{Slot, StoredInode, check_name, follow, reserved, too_deep};
use crate::error::{OmError, Result};
use crate::state::reads::{keys, objects};
use crate::state::{limits, snapshots};
use crate::store::rows::Rows;
use crate::tables;
use ozone_proto::om::Status;

pub struct Tree;

impl Layout for Tree {
    /// Ignores empty components. Requires at least one component, and refuses reserved names.
    fn path<'k>(&self, key: &'k [u8]) -> Result<Vec<&'k [u8]>> {
        let names: Vec<&[u8]> = key
            .split(|byte| *byte == b'/')
            .filter(|n| !n.is_empty())
            .collect();
        if names.is_empty() {
            return Err(OmError::refused(
                Status::InvalidKeyName,
                "Key name is missing.",
            ));
        }
        if names.len() > limits::MAX_DEPTH {
            return Err(too_deep());
        }
        if names[0] == snapshots::DIRECTORY.as_bytes() {
            return Err(reserved());
        }
        names.iter().try_for_each(|n| check_name(n))?;
        Ok(names)
    }

    fn is_directory_name(&self, key: &str) -> bool {
        version::split(key).0.ends_with('/')
    }

    fn check_new_name(&self, dir: &DirRef, name: &[u8]) -> Result<()> {
        check_name(name)?;
        let in_root = dir.bucket_id != 0 && dir.parent_id == dir.bucket_id;
        match in_root && name == snapshots::DIRECTORY.as_bytes() {
            true => Err(reserved()),
            false => Ok(()),
        }
    }

    fn check_filesystem(&self) -> Result<()> {
        Ok(())
    }

    fn child(&self, rows: &dyn Rows, dir: &DirRef, name: &[u8]) -> Result<Option<StoredInode>> {
        let key = ChildKey::of(dir, name);
        if let Some(row) = tables::FILE.get(rows, &key)? {
            return follow(&rows, key, row).map(Some);
        }
        let row = tables::DIRECTORY.get(rows, &key)?;
        Ok(row.map(|row| StoredInode {
            slot: Slot::Directory(key),
            row,
        }))
    }

    fn row_key(&self, _: &dyn Rows, dir: &DirRef, name: &[u8]) -> Result<EntryKey> {
        Ok(EntryKey::File(ChildKey::of(dir, name)))
    }

    fn is_empty(&self, rows: &dyn Rows, dir: &DirRef) -> Result<bool> {
        let entries = ChildKey::in_directory(dir);
        Ok(!tables::FILE.any(rows, &entries)? && !tables::DIRECTORY.any(rows, &entries)?)
    }

    /// Merges one page of the directory table with one page of the file table.
    fn children(
        &self,
        rows: &dyn Rows,
        dir: &DirRef,
        after: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, StoredInode)>> {
        let mut cursor = DirectoryCursor::after(rows, dir, after, limit);
        let entries = std::iter::from_fn(|| cursor.next_entry().transpose());
        entries.take(limit).collect()
    }

    fn list_keys(&self, root: &DirRef, listing: &mut keys::PageBuilder<'_>) -> Result<()> {
        listing.tree(root)
    }

    fn list_objects(&self, root: &DirRef, listing: &mut objects::PageBuilder<'_>) -> Result<()> {
        listing.tree(root)
    }
}
