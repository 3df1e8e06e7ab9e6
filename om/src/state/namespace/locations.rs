//! The index from an object id to the location of its inode. It resolves file handles, which hold only the id, and
//! references to renamed files.
//!
//! Keys of object stores are indexed only if they have blocks or were renamed. The location of a
//! hard-linked inode can be stale: the bucket is enough to find it in `inodeTable`.

use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{DirRef, InodeRef, InodeRow, LocateRequest, LocateResponse};
use ozone_tables::{FileId, LocationKey};

use super::{ROOT_ID, Slot, StoredInode};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::extents;
use crate::store::rows::Rows;
use crate::tables;

/// Records that the inode now has `name` in `dir`.
pub fn set(apply: &mut Apply<'_>, object: ObjectId, dir: &DirRef, name: &[u8]) {
    if !dir.is_object_store() {
        put(apply, object, dir, name);
    }
}

/// Records the name of a key of an object store, so that compaction finds the key from its blocks.
pub(crate) fn set_key(apply: &mut Apply<'_>, row: &InodeRow, dir: &DirRef, name: &[u8]) {
    let has_blocks = || {
        row.extents_in_table
            || row
                .extents
                .iter()
                .any(|extent| extents::in_block(extent).is_some())
    };
    if dir.is_object_store() && (row.has_moved || has_blocks()) {
        put(apply, row.id(), dir, name);
    }
}

/// Reverses [`set_key`].
pub(super) fn remove_key(apply: &mut Apply<'_>, file: FileId) -> Result<()> {
    let key = LocationKey::new(file.object, file.bucket);
    if file.bucket.is_object_store() && tables::LOCATION.contains(apply, &key)? {
        apply.delete(tables::LOCATION, &key);
    }
    Ok(())
}

fn put(apply: &mut Apply<'_>, object: ObjectId, dir: &DirRef, name: &[u8]) {
    let location = InodeRef {
        dir: Some(*dir),
        name: name.to_vec().into(),
        object_id: object.0,
    };
    apply.put(
        tables::LOCATION,
        &LocationKey::new(object, dir.bucket()),
        &location,
    );
}

/// Records that the inode has lost its last name, which was in `dir`.
pub fn remove(apply: &mut Apply<'_>, object: ObjectId, dir: &DirRef) {
    if !dir.is_object_store() {
        apply.delete(tables::LOCATION, &LocationKey::new(object, dir.bucket()));
    }
}

/// Returns the recorded location of an inode in `bucket`, or with [`BucketId::NONE`] that of a bucket.
pub(crate) fn get(
    rows: &impl Rows,
    object: ObjectId,
    bucket: BucketId,
) -> Result<Option<InodeRef>> {
    tables::LOCATION.get(rows, &LocationKey::new(object, bucket))
}

/// Returns the location of the inode in the oldest bucket that has this object id.
fn in_any_bucket(rows: &impl Rows, object: ObjectId) -> Result<Option<InodeRef>> {
    let first = tables::LOCATION
        .scan(rows, &LocationKey::of_object(object), 1)?
        .pop();
    Ok(first
        .filter(|(key, _)| !key.bucket.is_object_store())
        .map(|(_, location)| location))
}

/// Returns the inode at its recorded location, if that is in `bucket` of `volume`.
pub(super) fn find(
    rows: &impl Rows,
    volume: VolumeId,
    bucket: BucketId,
    object: ObjectId,
) -> Result<Option<StoredInode>> {
    match get(rows, object, bucket)? {
        Some(InodeRef {
            dir: Some(dir),
            name,
            ..
        }) if dir.volume() == volume => {
            let found = super::child(rows, &dir, &name)?;
            Ok(found.filter(|found| found.row.id() == object))
        }
        _ => Ok(None),
    }
}

/// Returns a file, a key or an orphan by its id. Finds no parts of uploads and no deleted files.
pub(crate) fn find_file(rows: &impl Rows, file: FileId) -> Result<Option<StoredInode>> {
    match get(rows, file.bucket.root(), BucketId::NONE)?.and_then(|bucket| bucket.dir) {
        Some(dir) => find_file_in(rows, dir.volume(), file),
        None => Ok(None),
    }
}

/// Like [`find_file`], if the volume is known.
pub(crate) fn find_file_in(
    rows: &impl Rows,
    volume: VolumeId,
    file: FileId,
) -> Result<Option<StoredInode>> {
    match find(rows, volume, file.bucket, file.object)? {
        None => super::find_by_id(rows, volume, file.bucket, file.object),
        found => Ok(found),
    }
}

/// Serves Locate: returns the location of an inode. Fails with `STALE` if it has no name.
pub fn locate(request: &LocateRequest, rows: &impl Rows) -> Result<LocateResponse> {
    let object_id = request.object_id;
    let mut location = in_any_bucket(rows, ObjectId(object_id))?.unwrap_or_else(|| {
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
