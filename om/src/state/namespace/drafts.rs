//! Drafts: the files of an object store whose changes only mounts see yet (docs/adr/0069).
//!
//! A draft is in `inodeTable`, so all code that finds a file by its id finds it. [`tables::DRAFT`] has its name. It counts
//! as usage like a key.

use ozone_model::ContentUsage;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, DraftRow, InodeRow, OpenHolders};
use ozone_tables::{DraftKey, InodeKey};

use super::{Slot, StoredInode, unlink};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::usage;
use crate::store::rows::Rows;
use crate::tables;

/// The session in the record of a draft that a mirror writes.
pub(crate) const MIRROR: u64 = 0;

/// Returns the record of the draft or the emptied directory `name`. Snapshots show neither.
pub(crate) fn record(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<Option<DraftRow>> {
    if !root.is_object_store() || rows.snapshot() != 0 {
        return Ok(None);
    }
    tables::DRAFT.get(rows, &DraftKey::of(root, name))
}

/// Returns the draft that has the key `name`.
pub(crate) fn at(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<Option<StoredInode>> {
    let Some(record) = record(rows, root, name)? else {
        return Ok(None);
    };
    let key = InodeKey::of(root, ObjectId(record.object_id));
    Ok(tables::INODE.get(rows, &key)?.map(|row| StoredInode {
        slot: Slot::Draft(key),
        row,
    }))
}

/// Stores `row` as the draft of `name`, which has none.
pub(crate) fn insert(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    mut row: InodeRow,
    mut record: DraftRow,
) -> Result<StoredInode> {
    (record.volume_id, record.object_id) = (root.volume_id, row.object_id);
    (row.draft_key, row.update_id) = (name.to_vec().into(), apply.index);
    apply.account(
        root,
        usage::of_name(false) + row.content_usage() - record.credit.unwrap_or_default(),
    );
    apply.put(tables::DRAFT, &DraftKey::of(root, name), &record);
    let slot = Slot::Draft(InodeKey::of(root, row.id()));
    apply.store(&slot, &row)?;
    Ok(StoredInode { slot, row })
}

/// Reverses [`insert`].
pub(crate) fn take(apply: &mut Apply<'_>, root: &DirRef, row: &mut InodeRow) -> Result<DraftRow> {
    let name = std::mem::take(&mut row.draft_key);
    let record = record(apply, root, &name)?.ok_or_else(|| refuse::stale(row.object_id))?;
    apply.account(
        root,
        record.credit.unwrap_or_default() - usage::of_name(false) - row.content_usage(),
    );
    apply.delete(tables::DRAFT, &DraftKey::of(root, &name));
    apply.delete(tables::INODE, &InodeKey::of(root, row.id()));
    apply.name_changed(root, &name);
    apply.inode_changed(row.object_id);
    Ok(record)
}

/// Unlinks the draft of `name`, if there is one. The object of that key stays.
pub(crate) fn discard(
    apply: &mut Apply<'_>,
    root: &DirRef,
    name: &[u8],
    holders: Option<&OpenHolders>,
) -> Result<()> {
    if let Some(mut found) = at(apply, root, name)? {
        take(apply, root, &mut found.row)?;
        (found.row.nlink, found.row.update_id) = (0, apply.index);
        unlink::dispose(apply, root, name, found, holders)?;
    }
    Ok(())
}

/// Unlinks the draft of `name` if a client has replaced or deleted that key, as it would an open file of a filesystem bucket.
/// A job that has only removed the old object, as a lifecycle rule does, leaves the draft.
pub(super) fn settle(apply: &mut Apply<'_>, root: &DirRef, name: &[u8]) -> Result<()> {
    let Some(mut record) = record(apply, root, name)?.filter(|it| it.object_id != 0) else {
        return Ok(());
    };
    let current = super::child(apply, root, name)?.map_or(0, |it| it.row.object_id);
    // Older versions of the key can arrive while a mirror writes the newest.
    if current == record.base_id || record.session == MIRROR {
        return Ok(());
    }
    if current != 0 || !apply.command.is_internal {
        return discard(apply, root, name, None);
    }
    apply.account(root, record.credit.take().unwrap_or_default());
    record.base_id = 0;
    apply.put(tables::DRAFT, &DraftKey::of(root, name), &record);
    Ok(())
}

/// Stores `row` after a change of its rights or tags. An object and its draft are one file, so the other gets them too.
pub(crate) fn store_attributes(apply: &mut Apply<'_>, slot: &Slot, row: &InodeRow) -> Result<()> {
    apply.store(slot, row)?;
    let other = match slot {
        Slot::Key { dir, name } => at(apply, dir, name)?,
        Slot::Draft(key) => {
            let root = DirRef::root(key.volume, key.bucket);
            super::child(apply, &root, &row.draft_key)?
        }
        _ => None,
    };
    let Some(other) = other else { return Ok(()) };
    let mut new = InodeRow {
        tags: row.tags.clone(),
        ..super::prefixes::with_rights_of(other.row.clone(), row)
    };
    // Set-uid and set-gid are granted to one content.
    new.mode &= other.row.mode | 0o1777;
    if new.has_rights_of(&other.row)
        && (&new.owner, &new.acls, &new.tags)
            == (&other.row.owner, &other.row.acls, &other.row.tags)
    {
        return Ok(());
    }
    (new.update_id, new.ctime_ns) = (apply.index, apply.time_ns);
    apply.store(&other.slot, &new)
}
