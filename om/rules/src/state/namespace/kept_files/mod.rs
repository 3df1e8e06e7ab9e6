//! The deleted and replaced files that a bucket keeps for a time (docs/design/metadata.md).
//!
//! Each removed name has an *entry* in [`tables::KEPT_FILE`]. That of a directory holds its row. Any other inode becomes an
//! orphan that outlasts its sessions, like a [draft](super::kept_drafts) that is set aside.
//!
//! Invariant: the inode of an entry has a name or is such an orphan, and each such orphan has an entry.

pub mod losses;
pub mod space;
pub mod surplus;

use ozone_om_schema::{
    BucketIdKey, FileId, InodeKey, KeptAgeKey, KeptFileKey, KeptInodeKey, KeptOrder,
};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRow, KeptFileRow};

use super::{StoredInode, locations, markers, paths, unlink};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::usage::kept;
use crate::state::usage::scopes::QuotaPath;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Most entries of one path.
pub const MAX_PER_PATH: usize = 4;
/// A bucket keeps files from a second to a year.
pub const RETENTION_MS: std::ops::RangeInclusive<u64> = 1000..=366 * 24 * 3_600_000;

/// How a name goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    Deleted,
    Replaced,
}

/// The state of an operation that keeps files.
#[derive(Debug, Default)]
pub struct Keeping {
    is_suspended: bool,
    /// The directory of the last removal, with its [`Origin`] if its names are kept.
    last_directory: Option<(DirRef, Option<Origin>)>,
    /// The inode of the last entry, with the scopes of that entry.
    last_file: Option<(FileId, Vec<u64>)>,
}

/// The fields that the entries of one directory share.
#[derive(Debug, Clone)]
struct Origin {
    /// The path of a directory that the purge empties.
    tree: Option<Vec<u8>>,
    entry: KeptFileRow,
}

/// Runs a change whose removals lose no content, so that they are not kept.
pub fn without<T>(apply: &mut Apply<'_>, change: impl FnOnce(&mut Apply<'_>) -> T) -> T {
    let before = std::mem::replace(&mut apply.keeping.is_suspended, true);
    let result = change(apply);
    apply.keeping.is_suspended = before;
    result
}

fn origin(apply: &mut Apply<'_>, dir: &DirRef) -> Result<Option<Origin>> {
    if apply.keeping.is_suspended || apply.is_mirror || !apply.command.layout.has(Feature::Undelete)
    {
        return Ok(None);
    }
    if let Some((last, origin)) = &apply.keeping.last_directory
        && last == dir
    {
        return Ok(origin.clone());
    }
    let origin = find_origin(apply, dir)?;
    apply.keeping.last_directory = Some((*dir, origin.clone()));
    Ok(origin)
}

fn find_origin(apply: &Apply<'_>, dir: &DirRef) -> Result<Option<Origin>> {
    if apply.removal_index != apply.index {
        // The purge continues a recursive deletion, which the entry of the directory describes.
        return Ok(
            directory(apply, dir, dir.parent())?.map(|(key, entry)| Origin {
                tree: Some(key.path.0),
                entry,
            }),
        );
    }
    // Lifecycle rules and the trash have given their time already, and a restore has a snapshot that undoes it.
    if apply.command.is_internal {
        return Ok(None);
    }
    let bucket = super::bucket_by_id(apply, dir.volume(), dir.bucket())?;
    let Some(bucket) = bucket.filter(|it| it.undelete.is_some()) else {
        return Ok(None);
    };
    let quotas = QuotaPath::of(apply, &bucket, dir.parent_id)?;
    apply.command.count_items_read(quotas.rows_read);
    let entry = KeptFileRow {
        deleted_ms: apply.time_ms(),
        user: apply.user().to_owned(),
        scopes: [vec![dir.bucket_id], quotas.ids()].concat(),
        ..Default::default()
    };
    Ok(Some(Origin { tree: None, entry }))
}

/// Returns the path and the entry for the removal of `name`, if that is kept. No command could name a path that is too long.
fn new_entry(
    apply: &mut Apply<'_>,
    (dir, name): (&DirRef, &[u8]),
    row: &InodeRow,
) -> Result<Option<(Vec<u8>, KeptFileRow)>> {
    let Some(Origin { tree, entry }) = origin(apply, dir)? else {
        return Ok(None);
    };
    let (path, mut markers) = match tree {
        Some(above) => {
            // The entry of a directory from before layout 19 does not list its own directories.
            let depth = above.iter().filter(|it| **it == b'/').count();
            let markers = match entry.markers.len() == depth {
                true => [&entry.markers[..], &[dir.parent_id]].concat(),
                false => Vec::new(),
            };
            let path = paths::Path {
                bytes: [&above[..], b"/", name].concat(),
                is_shortened: above.len() >= paths::MAX_BYTES,
            };
            (path, markers)
        }
        None => match paths::with_directories(apply, dir, name)? {
            Some(found) => found,
            None => return Ok(None),
        },
    };
    if path.is_shortened {
        let lost = losses::one(path.bytes, entry.deleted_ms, row.owner.clone());
        losses::add(apply, dir, vec![lost])?;
        return Ok(None);
    }
    if !apply.command.layout.has(Feature::KeptAncestors) {
        markers.clear();
    }
    let entry = KeptFileRow {
        object_id: row.object_id,
        parent_id: dir.parent_id,
        deleted_ms: entry.deleted_ms,
        user: entry.user,
        scopes: entry.scopes,
        markers,
        ..Default::default()
    };
    Ok(Some((path.bytes, entry)))
}

/// Whether the operation keeps the files that it removes from `dir`.
pub fn are_kept(apply: &mut Apply<'_>, dir: &DirRef) -> Result<bool> {
    Ok(origin(apply, dir)?.is_some())
}

/// Precedes the removal of `name`, whose inode `row` is no directory. Returns whether it is kept.
pub fn add(
    apply: &mut Apply<'_>,
    (dir, name): (&DirRef, &[u8]),
    row: &InodeRow,
    removal: Removal,
) -> Result<bool> {
    let is_replaced = removal == Removal::Replaced;
    // It must not push an earlier content of the path out.
    if is_replaced && row.size == 0 {
        return Ok(false);
    }
    let Some((path, mut entry)) = new_entry(apply, (dir, name), row)? else {
        return Ok(false);
    };
    entry.is_replaced = is_replaced;
    if dir.is_object_store() {
        entry.markers = markers_above(apply, (dir, name), row)?;
    }
    insert(apply, dir, &path, &entry)?;
    apply.keeping.last_file = Some((FileId::of(dir, row), entry.scopes));
    Ok(true)
}

/// Returns the id of the directory that protects the key `row` at each prefix, or 0. It counts also after it has moved or
/// gone: a recursive deletion by S3 removes it before its keys.
fn markers_above(
    rows: &impl Rows,
    (root, key): (&DirRef, &[u8]),
    row: &InodeRow,
) -> Result<Vec<u64>> {
    let marker_at = |prefix| {
        if let Some(live) = markers::directory(rows, root, prefix)? {
            return Ok(live.object_id);
        }
        let of_prefix = KeptFileKey::of_path(root, prefix);
        for (_, entry) in tables::KEPT_FILE.scan(rows, &of_prefix, MAX_PER_PATH)? {
            if row.predates(&entry) && markers::is_directory(prefix, &inode(rows, root, &entry)?) {
                return Ok(entry.object_id);
            }
        }
        Ok(0)
    };
    markers::prefixes(markers::above(key))
        .map(marker_at)
        .collect()
}

/// Precedes the removal of the directory `name`, whose inode is `row`. It asks `has_entries` only if it is kept.
pub fn add_directory(
    apply: &mut Apply<'_>,
    (dir, name): (&DirRef, &[u8]),
    row: &InodeRow,
    has_entries: impl FnOnce(&Apply<'_>) -> Result<bool>,
) -> Result<()> {
    if let Some((path, mut entry)) = new_entry(apply, (dir, name), row)? {
        let location = super::directory_location(apply, dir.volume(), dir.bucket(), row.id())?;
        entry.had_entries = has_entries(apply)?;
        (entry.directory, entry.quota) = (Some(row.clone()), location.and_then(|it| it.quota));
        insert(apply, dir, &path, &entry)?;
    }
    Ok(())
}

fn insert(apply: &mut Apply<'_>, dir: &DirRef, path: &[u8], entry: &KeptFileRow) -> Result<()> {
    let order = KeptOrder {
        index: apply.removal_index,
        sequence: kept::add_name(apply, dir, &entry.scopes)?,
    };
    let key = KeptFileKey::of(dir, path, order);
    // The scan ends before the tombstones of the entries that have gone earlier.
    let all = tables::KEPT_FILE.scan_keys(apply, &KeptFileKey::of_path(dir, path), MAX_PER_PATH)?;
    apply.put(tables::KEPT_FILE, &key, entry);
    apply.put(tables::KEPT_INODE, &inode_key(&key, entry), &key);
    for age in age_keys(&key, entry) {
        apply.put(tables::KEPT_AGE, &age, &key);
    }
    match all.get(MAX_PER_PATH - 1) {
        Some(oldest) => purge(apply, dir, oldest),
        None => Ok(()),
    }
}

fn inode_key(key: &KeptFileKey, entry: &KeptFileRow) -> KeptInodeKey {
    let file = FileId::new(key.bucket, ObjectId(entry.object_id));
    KeptInodeKey::new(file, key.order().sequence)
}

fn age_keys(key: &KeptFileKey, entry: &KeptFileRow) -> Vec<KeptAgeKey> {
    let KeptOrder { index, sequence } = key.order();
    // A recursive deletion adds each directory before its content, which it must outlast.
    let rank = if entry.had_entries {
        !sequence
    } else {
        sequence
    };
    let in_scope = |id: &u64| KeptAgeKey::new(FileId::new(key.bucket, ObjectId(*id)), index, rank);
    entry.scopes.iter().map(in_scope).collect()
}

/// Returns the scopes for which an inode counts after it has lost its last name, or none if it has no entry.
pub(super) fn scopes_of(apply: &mut Apply<'_>, dir: &DirRef, file: FileId) -> Result<Vec<u64>> {
    if let Some((_, scopes)) = apply.keeping.last_file.take_if(|(last, _)| *last == file) {
        return Ok(scopes);
    }
    // The entry of another hard link still needs it.
    let is_needed = !dir.is_object_store()
        && apply.command.layout.has(Feature::Undelete)
        && kept::of_bucket(apply, file.bucket)?.names > 0
        && tables::KEPT_INODE.any(apply, &KeptInodeKey::of_file(file))?;
    Ok(Vec::from_iter(is_needed.then_some(dir.bucket_id)))
}

fn stored(rows: &impl Rows, root: &DirRef, entry: &KeptFileRow) -> Result<StoredInode> {
    let file = FileId::new(root.bucket(), ObjectId(entry.object_id));
    locations::find_file_in(rows, root.volume(), file)?
        .ok_or_else(|| refuse::stale(entry.object_id))
}

/// Returns the inode of an entry. It has a link count if it is a directory, or has another name.
pub fn inode(rows: &impl Rows, root: &DirRef, entry: &KeptFileRow) -> Result<InodeRow> {
    match &entry.directory {
        Some(row) => Ok(row.clone()),
        None => Ok(stored(rows, root, entry)?.row),
    }
}

/// Returns the entry of the removed directory `id`, unless that has gone.
pub fn directory(
    rows: &impl Rows,
    root: &DirRef,
    id: ObjectId,
) -> Result<Option<(KeptFileKey, KeptFileRow)>> {
    let names = KeptInodeKey::of_file(FileId::new(root.bucket(), id));
    let Some((_, key)) = tables::KEPT_INODE.scan(rows, &names, 1)?.pop() else {
        return Ok(None);
    };
    let entry = tables::KEPT_FILE.get(rows, &key)?;
    Ok(entry
        .filter(|it| it.directory.is_some())
        .map(|it| (key, it)))
}

/// Whether a deleted tree of the bucket awaits the purge, which adds the entries below its top.
pub fn is_incomplete(rows: &impl Rows, root: &DirRef) -> Result<bool> {
    tables::DELETED_DIRECTORY.any(rows, &BucketIdKey::of(root).inodes())
}

fn remove(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &KeptFileKey,
    entry: &KeptFileRow,
) -> Result<()> {
    apply.delete(tables::KEPT_FILE, key);
    apply.delete(tables::KEPT_INODE, &inode_key(key, entry));
    for age in age_keys(key, entry) {
        apply.delete(tables::KEPT_AGE, &age);
    }
    kept::remove_name(apply, root, &entry.scopes)?;
    match kept::of_bucket(apply, key.bucket)?.names {
        0 => losses::forget(apply, key.bucket),
        _ => Ok(()),
    }
}

/// Removes the entry of a file that has no other name, and returns its inode. The caller must give that a name.
pub fn take(apply: &mut Apply<'_>, root: &DirRef, key: &KeptFileKey) -> Result<InodeRow> {
    let entry = tables::KEPT_FILE.get(apply, key)?;
    let entry = entry.ok_or_else(|| refuse::not_found(&key.path.0))?;
    remove(apply, root, key, &entry)?;
    let id = InodeKey::of(root, ObjectId(entry.object_id));
    let orphan = tables::ORPHAN.get(apply, &id)?;
    let orphan = orphan.ok_or_else(|| refuse::stale(entry.object_id))?;
    Ok(InodeRow {
        object_version: None,
        ..unlink::revive(apply, &id, orphan)?
    })
}

/// Removes an entry for good, if it exists. Its inode ends with the last one, once no session has it open.
pub fn purge(apply: &mut Apply<'_>, root: &DirRef, key: &KeptFileKey) -> Result<()> {
    let Some(entry) = tables::KEPT_FILE.get(apply, key)? else {
        return Ok(());
    };
    remove(apply, root, key, &entry)?;
    let (file, id) = (
        inode_key(key, &entry).file,
        InodeKey::of(root, ObjectId(entry.object_id)),
    );
    if let Some(mut orphan) = tables::ORPHAN.get(apply, &id)?
        && !tables::KEPT_INODE.any(apply, &KeptInodeKey::of_file(file))?
    {
        orphan.kept_in.clear();
        unlink::store_orphan(apply, &id, orphan);
    }
    Ok(())
}
