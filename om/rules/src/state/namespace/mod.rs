//! Lookup of inodes by location and by id.
//!
//! A request names an inode by its location (directory id and name) and its object id. The location finds the row with
//! one read, and the id proves that it is still the same inode. An inode that has moved is found by its id
//! ([`locations`]).

pub mod bucket_layout;
pub mod cursor;
pub mod drafts;
pub mod flat;
pub mod implied;
pub mod kept_drafts;
pub mod kept_files;
pub mod key_path;
pub mod links;
pub mod locations;
pub mod markers;
pub mod paths;
pub mod prefixes;
pub mod tree;
pub mod unlink;
pub mod versions;

use std::collections::HashSet;

use ozone_common::names;
use ozone_kv::Keys;
use ozone_model::prefixes::is_directory_id;
use ozone_om_schema::{
    BucketIdKey, BucketIds, BucketKey, ChildKey, InodeId, InodeKey, RootKey, VolumeIdKey,
    VolumeKey, VolumeName,
};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::{
    BucketRow, DirRef, Inode, InodeKind, InodeRef, InodeRow, LocationRow, VolumeRow,
};
use ozone_proto::om::Status;

use crate::error::{OmError, Result, refuse};
use crate::state::limits;
use crate::store::rows::Rows;
use crate::store::secrets;
use crate::tables;

/// Object id of `/`.
pub const ROOT_ID: u64 = 1;
/// On a directory: new entries get its group.
pub const SETGID: u32 = 0o2000;
/// Maximum length of a chain of bucket links, as for symbolic links on Linux.
const MAX_LINKS: usize = 40;
/// Version of the rows that this code writes.
pub const ROW_VERSION: u32 = 1;

/// Where the row of an inode is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Slot {
    /// `/`.
    Root,
    /// Inside the volume's row.
    Volume(String),
    /// Inside the bucket's row.
    Bucket { volume: String, bucket: String },
    /// A directory inside a bucket.
    Directory(ChildKey),
    /// Any other inode with one name.
    File(ChildKey),
    /// A hard-linked inode, apart from its names.
    Inode(InodeKey),
    /// The row of a key of an object-store bucket.
    Key { dir: DirRef, name: Vec<u8> },
    /// A noncurrent version or a delete marker of such a key.
    Version(InodeKey),
    /// A file of an object store whose changes only mounts see yet.
    Draft(InodeKey),
    /// A directory of an object store, by its prefix. The row is derived, and cannot be stored.
    Prefix(Vec<u8>),
    /// Unlinked, kept for the sessions that have it open.
    Orphan(InodeKey),
}

/// An inode's row and its slot.
#[derive(Debug, Clone)]
pub struct StoredInode {
    pub slot: Slot,
    pub row: InodeRow,
}

/// The level of the tree at which a directory's children live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Children of `/` are volumes.
    Root,
    /// Children of a volume are buckets.
    Volume(VolumeId),
    /// Children inside a bucket are directories and files.
    Bucket {
        volume: VolumeId,
        bucket: BucketId,
        parent: ObjectId,
    },
}

/// Object id of the directory itself.
pub fn id_of(dir: &DirRef) -> u64 {
    match level(dir) {
        Level::Root => ROOT_ID,
        Level::Volume(id) => id.0,
        Level::Bucket { parent, .. } => parent.0,
    }
}

/// Returns the level of the children of `dir`.
pub fn level(dir: &DirRef) -> Level {
    match (dir.volume(), dir.bucket()) {
        (VolumeId(0), _) => Level::Root,
        (volume, BucketId::NONE) => Level::Volume(volume),
        (volume, bucket) => Level::Bucket {
            volume,
            bucket,
            parent: dir.parent(),
        },
    }
}

/// The `DirRef` of a request, or a refusal.
pub fn dir_of(dir: Option<&DirRef>) -> Result<&DirRef> {
    dir.ok_or_else(|| refuse::invalid("the request names no directory"))
}

/// The `InodeRef` of a request with its directory, or a refusal.
pub fn ref_of(inode: Option<&InodeRef>) -> Result<(&InodeRef, &DirRef)> {
    let inode = inode.ok_or_else(|| refuse::invalid("the request names no inode"))?;
    Ok((inode, dir_of(inode.dir.as_ref())?))
}

/// Returns the inode's kind; `Unknown` for a kind from a newer version.
pub fn kind(row: &InodeRow) -> InodeKind {
    InodeKind::try_from(row.kind).unwrap_or(InodeKind::Unknown)
}

/// Whether the row is a directory's.
pub fn is_dir(row: &InodeRow) -> bool {
    kind(row) == InodeKind::Directory
}

/// Returns the initial row of `/`.
fn fresh_root() -> InodeRow {
    InodeRow {
        version: ROW_VERSION,
        object_id: ROOT_ID,
        kind: InodeKind::Directory.into(),
        mode: 0o755,
        nlink: 2,
        ..Default::default()
    }
}

/// The row of `/`.
pub fn root(rows: &impl Rows) -> Result<InodeRow> {
    Ok(tables::ROOT.get(rows, &RootKey)?.unwrap_or_else(fresh_root))
}

/// The row of a volume, by name.
pub fn volume(rows: &impl Rows, name: &str) -> Result<VolumeRow> {
    tables::VOLUME
        .get(rows, &VolumeKey::new(name))?
        .ok_or_else(|| {
            OmError::refused(
                Status::VolumeNotFound,
                format!("Volume {name} is not found"),
            )
        })
}

/// Returns the row of a bucket, following bucket links. Refuses a missing bucket and a loop of links.
pub fn bucket(rows: &impl Rows, volume_name: &str, name: &str) -> Result<BucketRow> {
    let mut row = bucket_entry(rows, volume_name, name)?;
    let mut visited = HashSet::new();
    while is_link(&row) {
        if visited.len() == MAX_LINKS || !visited.insert((row.volume.clone(), row.name.clone())) {
            let message = format!(
                "Detected loop in bucket links. Bucket name: {name}, Volume name: {volume_name}"
            );
            return Err(OmError::refused(Status::DetectedLoopInBucketLinks, message));
        }
        row = bucket_entry(rows, &row.source_volume, &row.source_bucket)?;
    }
    Ok(row)
}

/// Returns the [`bucket_root`] of a [`bucket`], without decoding its ACLs.
pub fn root_of(rows: &impl Rows, volume: &str, name: &str) -> Result<DirRef> {
    match tables::BUCKET.get_as(rows, &BucketKey::new(volume, name))? {
        Some(BucketIds {
            inode: Some(InodeId { id }),
            volume_id,
            source_bucket,
            hidden: false,
        }) if source_bucket.is_empty() => Ok(DirRef {
            volume_id,
            bucket_id: id,
            parent_id: id,
            snapshot: 0,
        }),
        _ => Ok(bucket_root(&bucket(rows, volume, name)?)),
    }
}

/// Returns whether the row is a link to another bucket.
pub fn is_link(row: &BucketRow) -> bool {
    !row.source_bucket.is_empty()
}

/// Returns the row of a bucket without following links.
pub fn bucket_entry(rows: &impl Rows, volume_name: &str, name: &str) -> Result<BucketRow> {
    let found = tables::BUCKET.get(rows, &BucketKey::new(volume_name, name))?;
    if let Some(row) = found.filter(|row| !row.hidden) {
        return Ok(row);
    }
    volume(rows, volume_name)?;
    Err(OmError::refused(
        Status::BucketNotFound,
        format!("Bucket not found: {volume_name}/{name}"),
    ))
}

/// The row of a volume, by id.
pub fn volume_by_id(rows: &impl Rows, id: VolumeId) -> Result<Option<VolumeRow>> {
    let Some(VolumeName(name)) = tables::VOLUME_ID.get(rows, &VolumeIdKey(id))? else {
        return Ok(None);
    };
    tables::VOLUME.get(rows, &VolumeKey::new(name))
}

/// The row of a bucket, by ids.
pub fn bucket_by_id(
    rows: &impl Rows,
    volume: VolumeId,
    bucket: BucketId,
) -> Result<Option<BucketRow>> {
    let Some(key) = tables::BUCKET_ID.get(rows, &BucketIdKey { volume, bucket })? else {
        return Ok(None);
    };
    tables::BUCKET.get(rows, &key)
}

/// A volume as an inode.
pub fn volume_inode(row: VolumeRow) -> StoredInode {
    StoredInode {
        slot: Slot::Volume(row.name),
        row: row.inode.unwrap_or_default(),
    }
}

/// A bucket as an inode.
pub fn bucket_inode(row: BucketRow) -> StoredInode {
    let slot = Slot::Bucket {
        volume: row.volume,
        bucket: row.name,
    };
    StoredInode {
        slot,
        row: InodeRow {
            is_indexed: row.is_indexed,
            ..row.inode.unwrap_or_default()
        },
    }
}

/// Returns the `DirRef` of a volume's directory.
pub fn inside_volume(volume_id: u64) -> DirRef {
    DirRef {
        volume_id,
        bucket_id: 0,
        parent_id: volume_id,
        snapshot: 0,
    }
}

/// Returns the `DirRef` of a bucket's root.
pub fn bucket_root(row: &BucketRow) -> DirRef {
    let id = row.inode.as_ref().map_or(0, |i| i.object_id);
    DirRef {
        volume_id: row.volume_id,
        bucket_id: id,
        parent_id: id,
        snapshot: 0,
    }
}

/// Returns the inode of `dir`. Fails with `DIRECTORY_NOT_FOUND`.
pub fn directory(rows: &impl Rows, dir: &DirRef) -> Result<StoredInode> {
    match level(dir) {
        Level::Root => Ok(StoredInode {
            slot: Slot::Root,
            row: root(rows)?,
        }),
        Level::Volume(id) => volume_by_id(rows, id)?
            .map(volume_inode)
            .ok_or_else(|| refuse::no_directory(id.0)),
        Level::Bucket {
            volume,
            bucket,
            parent,
        } if parent == bucket.root() => bucket_by_id(rows, volume, bucket)?
            .filter(|row| !is_link(row))
            .map(bucket_inode)
            .ok_or_else(|| refuse::no_directory(parent.0)),
        Level::Bucket {
            volume,
            bucket,
            parent,
        } => directory_by_id(rows, volume, bucket, parent)?
            .ok_or_else(|| refuse::no_directory(parent.0)),
    }
}

/// Refuses a directory below a recursively deleted directory. That subtree awaits purging, and a new entry would be
/// purged with it.
///
/// `reachable_dirs` caches the verified directories. It stays valid while the command removes no directory.
pub fn check_reachable(
    rows: &impl Rows,
    dir: &DirRef,
    reachable_dirs: &mut HashSet<ObjectId>,
) -> Result<()> {
    let mut id = dir.parent();
    let mut visited = Vec::new();
    while id != dir.bucket().root() && !reachable_dirs.contains(&id) {
        if visited.len() == limits::MAX_DEPTH {
            return Err(too_deep());
        }
        visited.push(id);
        let location = directory_location(rows, dir.volume(), dir.bucket(), id)?;
        id = ObjectId(
            location
                .ok_or_else(|| refuse::no_directory(id.0))?
                .parent_id,
        );
    }
    reachable_dirs.extend(visited);
    Ok(())
}

/// Returns the refusal of a path that exceeds [`limits::MAX_DEPTH`].
pub fn too_deep() -> OmError {
    let message = format!("more than {} directories deep", limits::MAX_DEPTH);
    OmError::refused(Status::NameTooLong, message)
}

/// Returns the parent and the name of a directory inside a bucket.
pub fn directory_location(
    rows: &impl Rows,
    volume: VolumeId,
    bucket: BucketId,
    id: ObjectId,
) -> Result<Option<LocationRow>> {
    tables::DIRECTORY_ID.get(rows, &InodeKey::new(volume, bucket, id))
}

fn directory_by_id(
    rows: &impl Rows,
    volume: VolumeId,
    bucket: BucketId,
    id: ObjectId,
) -> Result<Option<StoredInode>> {
    let Some(location) = directory_location(rows, volume, bucket, id)? else {
        return Ok(None);
    };
    let key = InodeKey::new(volume, bucket, ObjectId(location.parent_id)).child(&location.name);
    let row = tables::DIRECTORY.get(rows, &key)?;
    Ok(row.map(|row| StoredInode {
        slot: Slot::Directory(key),
        row,
    }))
}

/// Looks up `name` in `dir`, following a hard link to its inode.
pub fn child(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Option<StoredInode>> {
    let text = || std::str::from_utf8(name).ok();
    match level(dir) {
        Level::Root => {
            let Some(name) = text() else { return Ok(None) };
            Ok(tables::VOLUME
                .get(rows, &VolumeKey::new(name))?
                .map(volume_inode))
        }
        Level::Volume(id) => {
            let (Some(name), Some(volume)) = (text(), volume_by_id(rows, id)?) else {
                return Ok(None);
            };
            Ok(tables::BUCKET
                .get(rows, &BucketKey::new(&volume.name, name))?
                .filter(|row| !row.hidden)
                .map(bucket_inode))
        }
        Level::Bucket { .. } => bucket_layout::of(dir).child(rows, dir, name),
    }
}

/// Like [`child`], as mounts see it: in an object store, a draft hides the object of its key.
pub fn entry(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Option<StoredInode>> {
    match drafts::at(rows, dir, name)? {
        None => child(rows, dir, name),
        draft => Ok(draft),
    }
}

/// Looks up the directory `name` in `dir`, which is in a bucket. Unlike [`child`], it reads only one table.
pub fn subdirectory(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Option<InodeRow>> {
    if dir.is_object_store() {
        return Ok(None);
    }
    tables::DIRECTORY.get(rows, &ChildKey::of(dir, name))
}

/// Returns the object id of a [`subdirectory`], without decoding the rest of its row.
pub fn subdirectory_id(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Option<u64>> {
    if dir.is_object_store() {
        return Ok(None);
    }
    let found = tables::DIRECTORY.get_as(rows, &ChildKey::of(dir, name))?;
    Ok(found.map(|InodeId { id }| id))
}

/// Follows a row of `fileTable` to the inode that it names.
pub fn follow(rows: &impl Rows, key: ChildKey, row: InodeRow) -> Result<StoredInode> {
    if kind(&row) != InodeKind::HardLink {
        return Ok(StoredInode {
            slot: Slot::File(key),
            row,
        });
    }
    let key = InodeKey {
        object: row.id(),
        ..key.directory()
    };
    let inode = tables::INODE.get(rows, &key)?.ok_or_else(|| {
        OmError::Storage(format!(
            "fileTable names inode {} which inodeTable lacks",
            row.object_id
        ))
    })?;
    Ok(StoredInode {
        slot: Slot::Inode(key),
        row: inode,
    })
}

/// Resolves a reference, even if the inode was renamed or is an orphan. Fails with `STALE`.
pub fn find(rows: &impl Rows, inode: &InodeRef) -> Result<StoredInode> {
    let found = find_even_if_kept(rows, inode)?;
    if let Slot::Orphan(key) = &found.slot
        && tables::ORPHAN
            .get(rows, key)?
            .is_some_and(|it| it.is_only_kept())
    {
        return Err(refuse::stale(inode.object_id));
    }
    Ok(found)
}

/// Like [`find`], for the OM's care of content: it also finds the [deleted files](kept_files) that no client can reach.
pub fn find_even_if_kept(rows: &impl Rows, inode: &InodeRef) -> Result<StoredInode> {
    let dir = dir_of(inode.dir.as_ref())?;
    let id = inode.object_id;
    let found = match level(dir) {
        _ if id == ROOT_ID => Some(StoredInode {
            slot: Slot::Root,
            row: root(rows)?,
        }),
        Level::Root => volume_by_id(rows, VolumeId(id))?.map(volume_inode),
        Level::Volume(volume) => bucket_by_id(rows, volume, BucketId(id))?.map(bucket_inode),
        Level::Bucket { .. } if dir.is_object_store() && is_directory_id(id) => {
            prefixes::directory(rows, dir, &inode.name)?.filter(|found| found.row.object_id == id)
        }
        Level::Bucket { volume, bucket, .. } => match child(rows, dir, &inode.name)? {
            Some(found) if found.row.object_id == id => Some(found),
            _ => find_by_id(rows, volume, bucket, ObjectId(id))?,
        },
    };
    found.ok_or_else(|| refuse::stale(id))
}

fn find_by_id(
    rows: &impl Rows,
    volume: VolumeId,
    bucket: BucketId,
    id: ObjectId,
) -> Result<Option<StoredInode>> {
    let key = InodeKey::new(volume, bucket, id);
    if let Some(row) = tables::INODE.get(rows, &key)? {
        let slot = if !row.draft_key.is_empty() {
            Slot::Draft(key)
        } else if bucket.is_object_store() {
            Slot::Version(key)
        } else {
            Slot::Inode(key)
        };
        return Ok((!row.is_delete_marker()).then_some(StoredInode { slot, row }));
    }
    if let Some(orphan) = tables::ORPHAN.get(rows, &key)? {
        let row = orphan.inode.unwrap_or_default();
        return Ok(Some(StoredInode {
            slot: Slot::Orphan(key),
            row,
        }));
    }
    match directory_by_id(rows, volume, bucket, id)? {
        // No replica finds a key that release 0.4.0 has renamed.
        None => Ok(locations::find(rows, volume, bucket, id)?
            .filter(|it| !bucket.is_object_store() || it.row.has_moved)),
        found => Ok(found),
    }
}

/// Whether `row` is a symbolic link, a device, a pipe or a socket.
pub fn is_special(row: &InodeRow) -> bool {
    !matches!(kind(row), InodeKind::File | InodeKind::Directory)
}

/// Returns whether the directory has no entries.
pub fn is_empty(rows: &impl Rows, dir: &DirRef) -> Result<bool> {
    match level(dir) {
        Level::Root => Ok(!tables::VOLUME.any(rows, &Keys::all())?),
        Level::Volume(id) => Ok(!tables::BUCKET_ID.any(rows, &BucketIdKey::in_volume(id))?),
        Level::Bucket { .. } => bucket_layout::of(dir).is_empty(rows, dir),
    }
}

/// Builds the `Inode` message of a reply. It has no secrets: its receiver may lack READ, and the retry cache stores it.
pub fn inode(dir: &DirRef, name: &[u8], mut row: InodeRow) -> Inode {
    secrets::drop_secrets(&mut row);
    Inode {
        r#ref: Some(InodeRef::of(*dir, name, &row)),
        row: Some(row),
        ..Default::default()
    }
}

/// Returns the refusal of the reserved name `.snapshot`.
fn reserved() -> OmError {
    OmError::refused(
        Status::InvalidKeyName,
        "Cannot use the reserved name .snapshot at the root of a bucket",
    )
}

/// Refuses names that a directory entry cannot have.
pub fn check_name(name: &[u8]) -> Result<()> {
    names::validate_key_component(name).map_err(|e| {
        let status = if name.len() > 255 {
            Status::NameTooLong
        } else {
            Status::InvalidKeyName
        };
        OmError::refused(status, e.to_string())
    })
}

/// Returns the bucket id if the inode is an entry of a volume.
pub fn as_bucket(inode: &Inode) -> Option<u64> {
    let location = inode.r#ref.as_ref()?;
    let dir = location.dir.as_ref()?;
    matches!(level(dir), Level::Volume(_)).then_some(location.object_id)
}
