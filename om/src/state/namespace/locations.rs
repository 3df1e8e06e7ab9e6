//! The index from an object id to the location of its inode. It resolves file handles, which hold only the id, and
//! references to renamed files.
//!
//! Keys of object stores are not indexed. The location of a hard-linked inode can be stale: the bucket is enough to
//! find it in `inodeTable`.

use ozone_proto::namespace::{DirRef, InodeRef, LocateRequest, LocateResponse};

use super::{ROOT_ID, Slot, StoredInode};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::store::rows::{Rows, decode};
use crate::tables;

/// The object id comes first, because [`locate`] knows no bucket.
fn key(object_id: u64, bucket: u64) -> Vec<u8> {
    tables::number_key(&[object_id, bucket])
}

/// Records that the inode now has `name` in `dir`.
pub fn set(apply: &mut Apply<'_>, object_id: u64, dir: &DirRef, name: &[u8]) {
    if dir.is_object_store() {
        return;
    }
    let location = InodeRef {
        dir: Some(*dir),
        name: name.to_vec().into(),
        object_id,
    };
    apply.put(tables::LOCATION, &key(object_id, dir.bucket_id), &location);
}

/// Records that the inode has lost its last name, which was in `dir`.
pub fn remove(apply: &mut Apply<'_>, object_id: u64, dir: &DirRef) {
    if !dir.is_object_store() {
        apply.delete(tables::LOCATION, &key(object_id, dir.bucket_id));
    }
}

/// Returns the recorded location of an inode in `bucket`, or with `bucket` 0 that of a bucket.
pub(crate) fn get(rows: &impl Rows, object_id: u64, bucket: u64) -> Result<Option<InodeRef>> {
    rows.get(tables::LOCATION, &key(object_id, bucket))
}

/// Returns the location of the inode in the oldest bucket that has this object id.
fn in_any_bucket(rows: &impl Rows, object_id: u64) -> Result<Option<InodeRef>> {
    let prefix = tables::number_key(&[object_id]);
    let first = rows.scan(tables::LOCATION, &prefix, None, 1)?.pop();
    first
        .map(|(_, value)| decode(tables::LOCATION, &value))
        .transpose()
}

/// Returns the inode at its recorded location, if that is in `bucket` of `volume`.
pub(super) fn find(
    rows: &impl Rows,
    volume: u64,
    bucket: u64,
    object_id: u64,
) -> Result<Option<StoredInode>> {
    match get(rows, object_id, bucket)? {
        Some(InodeRef {
            dir: Some(dir),
            name,
            ..
        }) if dir.volume_id == volume => {
            let found = super::child(rows, &dir, &name)?;
            Ok(found.filter(|found| found.row.object_id == object_id))
        }
        _ => Ok(None),
    }
}

/// Serves Locate: returns the location of an inode. Fails with `STALE` if it has no name.
pub fn locate(request: &LocateRequest, rows: &impl Rows) -> Result<LocateResponse> {
    let object_id = request.object_id;
    let mut location = in_any_bucket(rows, object_id)?.unwrap_or_else(|| {
        // Volumes have an index of their own.
        let root = DirRef {
            parent_id: ROOT_ID,
            ..Default::default()
        };
        InodeRef {
            dir: Some(root),
            object_id,
            ..Default::default()
        }
    });
    if let Slot::Volume(name) = super::find(rows, &location)?.slot {
        location.name = name.into();
    }
    Ok(LocateResponse {
        r#ref: Some(location),
    })
}
