//! The versions of keys in object-store buckets (docs/design/metadata.md).
//!
//! An *entry* of a key is a version or a delete marker. Invariant: the newest entry is in `keyTable` unless it is a
//! marker. All others are in `inodeTable`, under their object ids, and [`tables::VERSION`] orders them.

mod entries;

use ozone_model::ContentUsage;
use ozone_om_schema::{BucketVersioning, Counter, FileId, InodeKey, NullVersionKey, VersionKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRow, ObjectVersion, OpenHolders};
use ozone_proto::settings::Versioning;
use ozone_proto::version::{self, VersionId};

pub use self::entries::{Entries, Entry};
use super::kept_files::{self, Removal};
use super::{ROW_VERSION, Slot, StoredInode, flat, locations, unlink};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::journal;
use crate::state::usage;
use crate::store::rows::Rows;
use crate::tables;

/// For so long, in ms, a rename by its creator takes a new file out of the history of its first key.
const TEMPORARY_MS: u64 = 60_000;

/// Returns the versioning of the bucket of `dir`, or `None` if it was never set.
pub fn setting(rows: &impl Rows, dir: &DirRef) -> Result<Option<Versioning>> {
    if !dir.is_object_store() {
        return Ok(None);
    }
    let found = tables::BUCKET.get_as(rows, &flat::bucket_key(rows, dir)?)?;
    Ok(found.and_then(|BucketVersioning { versioning }| versioning))
}

/// Returns whether the current version `row` stays when its key is replaced or deleted.
pub fn keeps(versioning: Option<Versioning>, row: &InodeRow) -> bool {
    versioning.is_some_and(|it| it.enabled || row.version_id() != VersionId::Null)
}

/// Returns the version id for the reply to a write.
pub fn id_in_reply(row: &InodeRow) -> Option<String> {
    let id = row.version_id();
    (id != VersionId::Null).then(|| id.to_string())
}

/// Returns one entry of `name`. In a bucket of any layout, a key from before versioning is the null version.
pub fn find(
    rows: &impl Rows,
    dir: &DirRef,
    name: &[u8],
    id: VersionId,
) -> Result<Option<StoredInode>> {
    let current = super::child(rows, dir, name)?.filter(|it| it.row.version_id() == id);
    if current.is_some() || !dir.is_object_store() {
        return Ok(current);
    }
    let entry = |object: Option<Counter>| -> Result<Option<StoredInode>> {
        let Some(Counter(object)) = object else {
            return Ok(None);
        };
        let key = InodeKey::of(dir, ObjectId(object));
        Ok(tables::INODE
            .get(rows, &key)?
            .filter(|row| row.version_id() == id && row.noncurrent_key() == Some(name))
            .map(|row| StoredInode {
                slot: Slot::Version(key),
                row,
            }))
    };
    if let VersionId::Unique { time_ms, .. } = id
        && let Some(found) =
            entry(tables::VERSION.get(rows, &VersionKey::of(dir.bucket(), name, time_ms))?)?
    {
        return Ok(Some(found));
    }
    entry(tables::NULL_VERSION.get(rows, &key_by_id(dir, name, id))?)
}

/// Returns the key that indexes an entry whose id shows no time.
fn key_by_id(root: &DirRef, name: &[u8], id: VersionId) -> NullVersionKey {
    match id {
        VersionId::Null => NullVersionKey::of(root.bucket(), name),
        _ => NullVersionKey::of(
            root.bucket(),
            &[name, version::address("", id).as_bytes()].concat(),
        ),
    }
}

/// Returns the row that a value of the index names. Only a trial apply can miss it.
pub fn indexed(rows: &dyn Rows, root: &DirRef, Counter(object): Counter) -> Result<InodeRow> {
    let found = tables::INODE.get(rows, &InodeKey::of(root, ObjectId(object)))?;
    found.ok_or_else(|| refuse::stale(object))
}

/// Returns the newest noncurrent entry of `name` that is older than `time_ms`.
pub fn newest_before(
    rows: &impl Rows,
    root: &DirRef,
    name: &[u8],
    time_ms: u64,
) -> Result<Option<InodeRow>> {
    let older = VersionKey::older_than(root.bucket(), name, time_ms);
    let first = tables::VERSION.scan(rows, &older, 1)?.pop();
    first
        .map(|(_, object)| indexed(rows, root, object))
        .transpose()
}

/// Returns the oldest noncurrent entry of `name` that is newer than `time_ms`.
pub fn oldest_after(
    rows: &impl Rows,
    root: &DirRef,
    name: &[u8],
    time_ms: u64,
) -> Result<Option<InodeRow>> {
    let all = VersionKey::older_than(root.bucket(), name, u64::MAX);
    let at = VersionKey::of(root.bucket(), name, time_ms.saturating_add(1));
    let Some((_, object)) = tables::VERSION.scan_back(rows, &all, &at, 1)?.pop() else {
        return Ok(None);
    };
    indexed(rows, root, tables::VERSION.decode(&object)?).map(Some)
}

/// Whether `new` is a whole copy of `old` onto itself, as for a change of metadata. Keeping `old` would push an earlier
/// content of the path out. A conditional upload, or one with a part of `old`, is a rewrite too, but has other bytes.
fn repeats_content(new: &InodeRow, old: &InodeRow) -> bool {
    old.is_rewritten && new.size == old.size && etag::of(new) == etag::of(old)
}

/// Frees `name` for the entry `new`, in any bucket. With versioning, it keeps the `current` version and gives `new` its
/// version id. The caller must insert `new`.
pub fn supersede(
    apply: &mut Apply<'_>,
    (dir, name): (&DirRef, &[u8]),
    current: Option<StoredInode>,
    new: &mut InodeRow,
    holders: Option<&OpenHolders>,
) -> Result<()> {
    let removal = match new.is_delete_marker() {
        true => Removal::Deleted,
        false => Removal::Replaced,
    };
    let versioning = setting(apply, dir)?;
    if let Some(Versioning { enabled }) = versioning {
        let previous = match &current {
            Some(current) => Some(current.row.version_time_ms()),
            None => newest_before(apply, dir, name, u64::MAX)?.map(|it| it.version_time_ms()),
        };
        let time_ms = apply
            .time_ms()
            .cast_unsigned()
            .max(previous.map_or(0, |it| it + 1));
        if new.mtime_ns == apply.time_ns {
            new.mtime_ns = new.mtime_ns.max(time_ms.saturating_mul(1_000_000));
        }
        new.object_version = Some(Box::new(ObjectVersion {
            time_ms,
            is_null: !enabled,
            is_delete_marker: removal == Removal::Deleted,
            ..Default::default()
        }));
    }
    match current {
        Some(current) if keeps(versioning, &current.row) => retire(apply, dir, name, current.row)?,
        Some(current) => {
            if !repeats_content(new, &current.row) {
                kept_files::add(apply, (dir, name), &current.row, removal)?;
            }
            unlink::remove_name(apply, dir, name, current, holders)?;
        }
        None => {}
    }
    if versioning.is_some_and(|it| !it.enabled)
        && let Some(null) = find(apply, dir, name, VersionId::Null)?
    {
        discard(apply, dir, name, null, holders)?;
    }
    Ok(())
}

/// Returns the inode of a delete marker, which has no version yet.
pub fn new_marker(apply: &mut Apply<'_>) -> Result<InodeRow> {
    let object_id = apply.next_id()?;
    let caller = &apply.command.caller;
    Ok(InodeRow {
        version: ROW_VERSION,
        object_id,
        kind: InodeKind::File.into(),
        // Every reader of the bucket may learn that this version is a marker.
        mode: 0o444,
        nlink: 1,
        uid: caller.uid,
        gid: caller.gid,
        owner: caller.user.clone(),
        mtime_ns: apply.time_ns,
        ..Default::default()
    })
}

/// Deletes `name` in a bucket with versioning, and returns the new delete marker.
pub fn add_marker(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    current: Option<StoredInode>,
    holders: Option<&OpenHolders>,
) -> Result<InodeRow> {
    let mut marker = new_marker(apply)?;
    marker
        .object_version
        .get_or_insert_default()
        .is_delete_marker = true;
    supersede(apply, (root, name), current, &mut marker, holders)?;
    insert(apply, root, name, &mut marker);
    apply.account(root, usage::of_name(false));
    journal::record(apply, JournalOperation::Delete, (root, name), &marker)?;
    Ok(marker)
}

/// Removes an entry of an object store permanently, and returns it. The next version may become current.
pub fn remove(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    id: VersionId,
    holders: Option<&OpenHolders>,
) -> Result<Option<InodeRow>> {
    let Some(found) = find(apply, root, name, id)? else {
        return Ok(None);
    };
    let operation = match found.slot {
        Slot::Version(_) => JournalOperation::DeleteVersion,
        // The key stays. mc handles a removal and the creation that follows it in any order.
        _ if newest_before(apply, root, name, found.row.version_time_ms())?
            .is_some_and(|older| !older.is_delete_marker()) =>
        {
            JournalOperation::DeleteVersion
        }
        _ => JournalOperation::Delete,
    };
    journal::record(apply, operation, (root, name), &found.row)?;
    let (removed, next) = if matches!(found.slot, Slot::Version(_)) {
        let removed = discard(apply, root, name, found, holders)?;
        let may_uncover = removed.is_delete_marker() && super::child(apply, root, name)?.is_none();
        (removed, may_uncover.then_some(u64::MAX))
    } else {
        // Starting there skips the tombstones of the newer entries.
        let time_ms = found.row.version_time_ms();
        (
            unlink::remove_name(apply, root, name, found, holders)?,
            Some(time_ms),
        )
    };
    if let Some(time_ms) = next {
        if let Some(row) = newest_before(apply, root, name, time_ms)?
            && !row.is_delete_marker()
        {
            promote(apply, root, name, row)?;
        }
        apply.touch_directory(root, 0)?;
    }
    Ok(Some(removed))
}

/// Takes the current version `row` out of the history of `name`, if the calling mount has just created it and it has no lock.
/// Programs write a file under a temporary name, and rename it. After `true`, the caller must give `row` another key.
pub fn withdraw_temporary(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    row: &mut InodeRow,
) -> Result<bool> {
    let (now, session) = (apply.command.now(), apply.command.session);
    let is_temporary = row.object_version.as_ref().is_some_and(|it| {
        session != 0 && it.creator == session && now.wall_ms.abs_diff(it.time_ms) < TEMPORARY_MS
    });
    if !is_temporary
        || row.object_lock().is_active(now)
        // The marker that has hidden an older version may be gone.
        || newest_before(apply, root, name, row.version_time_ms())?
            .is_some_and(|older| !older.is_delete_marker())
    {
        return Ok(false);
    }
    let key = flat::bucket_key(&*apply, root)?.object(name);
    apply.delete(tables::KEY, &key);
    apply.name_changed(root, name);
    apply.account(root, -(usage::of_name(false) + row.content_usage()));
    (row.origin_id, row.object_version, row.lock) = (0, None, None);
    Ok(true)
}

/// Gives the place of the noncurrent version `found` to its `copy`, and makes `found` an orphan.
pub fn detach(
    apply: &mut Apply<'_>,
    root: &DirRef,
    mut found: StoredInode,
    mut copy: InodeRow,
) -> Result<()> {
    let name = found.row.noncurrent_key().unwrap_or_default().to_vec();
    take(apply, root, &name, &mut found.row);
    insert(apply, root, &name, &mut copy);
    usage::shared::hand_over(apply, FileId::of(root, &found.row), FileId::of(root, &copy))?;
    (found.row.nlink, found.row.lock) = (0, None);
    unlink::dispose(apply, root, &name, found, None).map(drop)
}

/// Adds an entry that has its version id already. No entry of `name` may have its time.
pub fn merge(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], mut row: InodeRow) -> Result<()> {
    let is_newest = newest_time(apply, root, name)? < Some(row.version_time_ms());
    if is_newest && let Some(current) = super::child(apply, root, name)? {
        retire(apply, root, name, current.row)?;
    }
    apply.account(root, usage::of_name(false) + row.content_usage());
    if is_newest && !row.is_delete_marker() {
        return store_current(apply, root, name, &row);
    }
    if is_newest {
        journal::record(apply, JournalOperation::Delete, (root, name), &row)?;
    }
    locations::set_key(apply, &row, root, name);
    insert(apply, root, name, &mut row);
    Ok(())
}

/// Returns the time of the newest entry of `name`, in ms since the epoch.
pub fn newest_time(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<Option<u64>> {
    let newest = match super::child(rows, root, name)? {
        Some(current) => Some(current.row),
        None => newest_before(rows, root, name, u64::MAX)?,
    };
    Ok(newest.map(|it| it.version_time_ms()))
}

/// Makes the current version noncurrent. It keeps its object id, and thus its blocks and its readers.
fn retire(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], mut row: InodeRow) -> Result<()> {
    let key = flat::bucket_key(&*apply, root)?.object(name);
    apply.delete(tables::KEY, &key);
    insert(apply, root, name, &mut row);
    apply.name_changed(root, name);
    apply.inode_changed(row.object_id);
    Ok(())
}

/// Reverses [`retire`].
fn promote(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], mut row: InodeRow) -> Result<()> {
    take(apply, root, name, &mut row);
    store_current(apply, root, name, &row)
}

fn store_current(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], row: &InodeRow) -> Result<()> {
    journal::record(apply, JournalOperation::Write, (root, name), row)?;
    locations::set_key(apply, row, root, name);
    apply.name_changed(root, name);
    apply.store(
        &Slot::Key {
            dir: *root,
            name: name.to_vec(),
        },
        row,
    )
}

/// Removes a noncurrent entry, and frees its content once no session has it open.
fn discard(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    mut found: StoredInode,
    holders: Option<&OpenHolders>,
) -> Result<InodeRow> {
    take(apply, root, name, &mut found.row);
    apply.account(root, -(usage::of_name(false) + found.row.content_usage()));
    if found.row.is_delete_marker() {
        return Ok(found.row);
    }
    found.row.nlink = 0;
    apply.inode_changed(found.row.object_id);
    unlink::dispose(apply, root, name, found, holders)
}

/// Writes the rows of a noncurrent entry.
fn insert(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], row: &mut InodeRow) {
    let (time_ms, is_null) = (row.version_time_ms(), row.version_id() == VersionId::Null);
    let version = row.object_version.get_or_insert_default();
    (version.time_ms, version.is_null, version.key) = (time_ms, is_null, name.to_vec().into());
    row.update_id = apply.index;
    let object = Counter(row.object_id);
    apply.log_version_change(InodeKey::of(root, row.id()));
    apply.put(tables::INODE, &InodeKey::of(root, row.id()), &*row);
    apply.put(
        tables::VERSION,
        &VersionKey::of(root.bucket(), name, time_ms),
        &object,
    );
    if is_null || row.foreign_id().is_some() {
        apply.put(
            tables::NULL_VERSION,
            &key_by_id(root, name, row.version_id()),
            &object,
        );
    }
}

/// Reverses [`insert`].
fn take(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], row: &mut InodeRow) {
    apply.log_version_change(InodeKey::of(root, row.id()));
    apply.delete(tables::INODE, &InodeKey::of(root, row.id()));
    apply.delete(
        tables::VERSION,
        &VersionKey::of(root.bucket(), name, row.version_time_ms()),
    );
    if row.version_id() == VersionId::Null || row.foreign_id().is_some() {
        apply.delete(
            tables::NULL_VERSION,
            &key_by_id(root, name, row.version_id()),
        );
    }
    row.object_version.get_or_insert_default().key.clear();
}
