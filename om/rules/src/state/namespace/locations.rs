//! The index from an object id to the location of its inode. It resolves file handles, which hold only the id, and
//! references to renamed files.
//!
//! Layout 17 has indexed the keys of object stores only if they had blocks or were renamed. The location of a
//! hard-linked inode can be stale: the bucket is enough to find it in `inodeTable`.

use ozone_model::prefixes::is_number;
use ozone_om_schema::{FileId, LocationKey};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{DirRef, InodeRef, InodeRow};

use super::{ROOT_ID, Slot, StoredInode, prefixes};
use crate::error::{Result, refuse, unless_refused};
use crate::state::apply::Apply;
use crate::state::content::extents;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Records that the inode now has `name` in `dir`.
pub fn set(apply: &mut Apply<'_>, object: ObjectId, dir: &DirRef, name: &[u8]) {
    if !dir.is_object_store() {
        put(apply, object, dir, name);
    }
}

/// Records the name of a key of an object store, so that compaction and file handles find it.
pub fn set_key(apply: &mut Apply<'_>, row: &InodeRow, dir: &DirRef, name: &[u8]) {
    let has_blocks = || {
        row.extents_in_table
            || row
                .extents
                .iter()
                .any(|extent| extents::in_block(extent).is_some())
    };
    let has_handle = apply.command.layout.has(Feature::PrefixIndex) && !row.is_delete_marker();
    if dir.is_object_store() && (has_handle || row.has_moved || has_blocks()) {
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
pub fn get(rows: &impl Rows, object: ObjectId, bucket: BucketId) -> Result<Option<InodeRef>> {
    tables::LOCATION.get(rows, &LocationKey::new(object, bucket))
}

/// Returns the location of the inode in the oldest bucket that has this object id.
fn in_any_bucket(rows: &impl Rows, object: ObjectId) -> Result<Option<InodeRef>> {
    if is_number(object.0) {
        return prefixes::index::locate(rows, object.0);
    }
    let first = tables::LOCATION
        .scan(rows, &LocationKey::of_object(object), 1)?
        .pop();
    Ok(first.map(|(_, location)| location))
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
pub fn find_file(rows: &impl Rows, file: FileId) -> Result<Option<StoredInode>> {
    match get(rows, file.bucket.root(), BucketId::NONE)?.and_then(|bucket| bucket.dir) {
        Some(dir) => find_file_in(rows, dir.volume(), file),
        None => Ok(None),
    }
}

/// Like [`find_file`], if the volume is known.
pub fn find_file_in(
    rows: &impl Rows,
    volume: VolumeId,
    file: FileId,
) -> Result<Option<StoredInode>> {
    match find(rows, volume, file.bucket, file.object)? {
        None => super::find_by_id(rows, volume, file.bucket, file.object),
        found => Ok(found),
    }
}

/// Like [`locate`], but also finds the files and directories that mounts show in object stores. Their name is a whole key.
pub fn locate_handle(rows: &impl Rows, object_id: u64) -> Result<InodeRef> {
    let location = in_any_bucket(rows, ObjectId(object_id))?.unwrap_or_default();
    let Some(root) = location.dir.filter(DirRef::is_object_store) else {
        return locate(rows, object_id);
    };
    // A noncurrent version, a marker and the object behind a draft have locations too.
    let path = location.name.strip_suffix(b"/").unwrap_or(&location.name);
    let is_shown = path
        .split(|byte| *byte == b'/')
        .all(|name| super::check_name(name).is_ok())
        && unless_refused(prefixes::at_path(rows, &root, path))?
            .flatten()
            .is_some_and(|it| it.row.object_id == location.object_id);
    is_shown
        .then_some(location)
        .ok_or_else(|| refuse::stale(object_id))
}

/// Returns the location of an inode. Fails with `STALE` if it has no name, or is in an object store.
pub fn locate(rows: &impl Rows, object_id: u64) -> Result<InodeRef> {
    let found = in_any_bucket(rows, ObjectId(object_id))?;
    let found = found.filter(|it| !it.dir.is_some_and(|dir| dir.is_object_store()));
    let mut location = found.unwrap_or_else(|| {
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
    Ok(location)
}
