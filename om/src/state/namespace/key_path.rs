//! Resolves keys of the object interface to locations in their bucket.

use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, LocationRow};
use ozone_proto::om::Status;

use crate::error::{OmError, Result};
use crate::state::namespace::{self, StoredInode, bucket_layout};
use crate::store::rows::Rows;

/// Validates a key and splits it into path components, according to the bucket's layout.
pub fn split<'k>(root: &DirRef, key: &'k str) -> Result<Vec<&'k [u8]>> {
    bucket_layout::of(root).path(key)
}

/// The directory that holds the last name of `path`, if it exists.
pub fn parent(rows: &impl Rows, root: &DirRef, path: &[&[u8]]) -> Result<Option<DirRef>> {
    let mut dir = *root;
    for name in &path[..path.len().saturating_sub(1)] {
        match namespace::subdirectory_id(rows, &dir, name)? {
            Some(id) => dir.parent_id = id,
            None => return Ok(None),
        }
    }
    Ok(Some(dir))
}

/// Returns the key's parent directory, last component and inode, if the key exists.
pub fn resolve<'k>(
    rows: &impl Rows,
    root: &DirRef,
    key: &'k str,
) -> Result<Option<(DirRef, &'k [u8], StoredInode)>> {
    let path = split(root, key)?;
    let Some(dir) = parent(rows, root, &path)? else {
        return Ok(None);
    };
    let name = path[path.len() - 1];
    Ok(namespace::child(rows, &dir, name)?.map(|found| (dir, name, found)))
}

/// Returns the id of the directory `key`, and its row with usage and quota.
pub fn directory(rows: &impl Rows, root: &DirRef, key: &str) -> Result<(u64, LocationRow)> {
    bucket_layout::of(root).check_filesystem()?;
    let (_, _, found) = resolve(rows, root, key)?.ok_or_else(|| not_found(key))?;
    let id = found.row.object_id;
    let row = namespace::directory_location(rows, root.volume(), root.bucket(), ObjectId(id))?;
    let refusal = || OmError::refused(Status::NotADirectory, format!("{key} is not a directory"));
    Ok((id, row.ok_or_else(refusal)?))
}

/// Returns the `KEY_NOT_FOUND` refusal.
pub fn not_found(key: &str) -> OmError {
    OmError::refused(Status::KeyNotFound, format!("Key:{key} not found"))
}
