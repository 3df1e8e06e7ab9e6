//! Resolves keys of the object interface to locations in their bucket.

use std::borrow::Cow;

use ozone_common::escape;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRow, LocationRow};
use ozone_proto::om::Status;
use ozone_proto::version;

use crate::error::{OmError, Result};
use crate::state::namespace::{self, StoredInode, bucket_layout, versions};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;

/// The directory of a key, its name there, and its inode.
pub type Resolved = (DirRef, Vec<u8>, StoredInode);

/// Returns the path for which a key or a prefix stands. The names of a filesystem bucket are bytes, so their keys can have
/// [escapes](escape). An object store keeps each key as it is.
pub fn stored<'k>(
    rows: &dyn Rows,
    root: &DirRef,
    key: &'k (impl AsRef<[u8]> + ?Sized),
) -> Cow<'k, [u8]> {
    match root.is_object_store() || !rows.layout().has(Feature::EscapedNames) {
        true => key.as_ref().into(),
        false => escape::from_text(key.as_ref()),
    }
}

/// Returns the key under which a listing shows a path. Reverses [`stored`].
pub fn shown<'p>(root: &DirRef, path: &'p [u8]) -> Cow<'p, str> {
    match root.is_object_store() {
        true => String::from_utf8_lossy(path),
        false => escape::to_text(path),
    }
}

/// Validates a [`stored`] key and splits it into path components, according to the bucket's layout.
pub fn split<'k>(root: &DirRef, key: &'k [u8]) -> Result<Vec<&'k [u8]>> {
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

/// Returns the key's parent directory, last component and inode, if the key exists. `key` may be the
/// [address](version::address) of a version. That of a delete marker fails with `DELETE_MARKER`.
pub fn resolve(rows: &impl Rows, root: &DirRef, key: &str) -> Result<Option<Resolved>> {
    match resolve_with_markers(rows, root, key)? {
        Some((.., found)) if found.row.is_delete_marker() => Err(deleted(
            Status::DeleteMarker,
            version::split(key).0,
            &found.row,
        )),
        found => Ok(found),
    }
}

/// Like [`resolve`], but an address may name a delete marker.
pub fn resolve_with_markers(
    rows: &impl Rows,
    root: &DirRef,
    key: &str,
) -> Result<Option<Resolved>> {
    let (key, version) = version::split(key);
    let key = stored(rows, root, key);
    let path = split(root, &key)?;
    let Some(dir) = parent(rows, root, &path)? else {
        return Ok(None);
    };
    let name = path[path.len() - 1];
    let found = match version {
        Some(id) => versions::find(rows, &dir, name, id)?,
        None => namespace::child(rows, &dir, name)?,
    };
    Ok(found.map(|found| (dir, name.to_vec(), found)))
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

/// Returns the `KEY_NOT_FOUND` refusal, or for the address of a version `NO_SUCH_VERSION`.
pub fn not_found(key: &str) -> OmError {
    let status = version::split(key)
        .1
        .map_or(Status::KeyNotFound, |_| Status::NoSuchVersion);
    OmError::refused(status, format!("Key:{} not found", version::describe(key)))
}

/// Like [`not_found`], but names the delete marker that hides the key.
pub fn explain_absence(rows: &impl Rows, root: &DirRef, key: &str) -> Result<OmError> {
    if version::split(key).1.is_none()
        && versions::setting(rows, root)?.is_some()
        && let Some(marker) = versions::newest_before(rows, root, key.as_bytes(), u64::MAX)?
    {
        return Ok(deleted(Status::KeyNotFound, key, &marker));
    }
    Ok(not_found(key))
}

fn deleted(status: Status, key: &str, marker: &InodeRow) -> OmError {
    OmError::refused(
        status,
        format!(
            "Key:{key} not found{}{}",
            version::MARKER_IN_REFUSAL,
            marker.version_id()
        ),
    )
}
