//! Drafts: the files of an object store whose changes only mounts see yet (docs/design/metadata.md).
//!
//! A draft is in `inodeTable`, so all code that finds a file by its id finds it. [`tables::DRAFT`] has its name. It counts
//! as usage like a key.

use ozone_common::ids::SessionId;
use ozone_model::ContentUsage;
use ozone_om_schema::{DraftKey, InodeKey, KeptDraftKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, DraftRow, InodeRow, KeptDraftRow, OpenHolders};

use super::{Slot, StoredInode, kept_drafts, unlink};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::usage;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// The session in the record of a draft that a mirror writes.
pub const MIRROR: u64 = 0;

/// Returns the record of the draft or the emptied directory `name`. Snapshots show neither.
pub fn record(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<Option<DraftRow>> {
    if !root.is_object_store() || rows.snapshot() != 0 {
        return Ok(None);
    }
    tables::DRAFT.get(rows, &DraftKey::of(root, name))
}

/// Returns the draft that has the key `name`.
pub fn at(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<Option<StoredInode>> {
    let Some(record) = record(rows, root, name)? else {
        return Ok(None);
    };
    let key = InodeKey::of(root, ObjectId(record.object_id));
    Ok(tables::INODE.get(rows, &key)?.map(|row| StoredInode {
        slot: Slot::Draft(key),
        row,
    }))
}

/// Whether `name` has a draft that is not abandoned.
pub fn is_written(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<bool> {
    Ok(record(rows, root, name)?.is_some_and(|it| it.object_id != 0 && it.abandoned_ms == 0))
}

/// Whether `row` is an abandoned draft. Only a writer or its owner publishes that.
pub fn is_abandoned(apply: &Apply<'_>, root: &DirRef, row: &InodeRow) -> Result<bool> {
    if row.draft_key.is_empty() || !apply.command.layout.has(Feature::KeptDrafts) {
        return Ok(false);
    }
    let Some(record) = record(apply, root, &row.draft_key)? else {
        return Ok(false);
    };
    // The leader marks the drafts of a session only after its end.
    Ok(record.abandoned_ms != 0 || !tables::SESSION.contains(apply, &SessionId(record.session))?)
}

/// Whether the object of `name` is *displaced*: a rename has put an abandoned draft of another file over it. S3 shows the
/// object until the publication. The two may have different owners, so they share neither attributes nor further renames.
pub fn is_displaced(rows: &impl Rows, root: &DirRef, name: &[u8]) -> Result<bool> {
    Ok(record(rows, root, name)?
        .is_some_and(|it| it.base_id != 0 && it.began == 0 && it.base_size.is_some()))
}

/// Returns `record` for a draft that [displaces](is_displaced) the object `base_id`, or has none if that is 0.
pub fn displacing(record: DraftRow, base_id: u64) -> DraftRow {
    DraftRow {
        base_id,
        began: 0,
        base_size: Some(record.base_size()),
        ..record
    }
}

/// Returns the record for a draft that the calling mount begins with `base_size` bytes.
pub fn new_record(apply: &Apply<'_>, base_size: u64) -> DraftRow {
    let is_tracked = apply.command.layout.has(Feature::KeptDrafts);
    DraftRow {
        session: apply.command.session,
        base_size: is_tracked.then_some(base_size),
        has_only_grown: is_tracked,
        ..Default::default()
    }
}

/// Precedes a change of any file that begins at `offset`. The caller must store `row`.
pub fn on_change(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    row: &mut InodeRow,
    offset: u64,
) -> Result<()> {
    if row.has_only_grown
        && offset < row.size
        && let Some(mut record) = record(apply, dir, &row.draft_key)?
        && offset < record.base_size()
    {
        (row.has_only_grown, record.has_only_grown) = (false, false);
        put_record(apply, dir, &row.draft_key, &record);
    }
    Ok(())
}

/// Stores the record of a draft, and lists it if it is abandoned.
pub fn put_record(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], record: &DraftRow) {
    apply.put(tables::DRAFT, &DraftKey::of(root, name), record);
    if record.abandoned_ms != 0 {
        let key = KeptDraftKey::of(root, name, ObjectId(record.object_id));
        let kept = KeptDraftRow {
            volume_id: root.volume_id,
            since_ms: record.abandoned_ms,
            ..Default::default()
        };
        apply.put(tables::KEPT_DRAFT, &key, &kept);
    }
}

/// Reverses [`put_record`].
pub fn delete_record(apply: &mut Apply<'_>, root: &DirRef, name: &[u8], record: &DraftRow) {
    apply.delete(tables::DRAFT, &DraftKey::of(root, name));
    if record.abandoned_ms != 0 {
        let key = KeptDraftKey::of(root, name, ObjectId(record.object_id));
        apply.delete(tables::KEPT_DRAFT, &key);
    }
}

/// Stores `row` as the draft of `name`, which has none.
pub fn insert(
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
    row.has_only_grown = record.has_only_grown;
    put_record(apply, root, name, &record);
    if apply.command.layout.has(Feature::PrefixIndex) {
        super::locations::set_key(apply, &row, root, name);
    }
    let slot = Slot::Draft(InodeKey::of(root, row.id()));
    apply.store(&slot, &row)?;
    Ok(StoredInode { slot, row })
}

/// Reverses [`insert`].
pub fn take(apply: &mut Apply<'_>, root: &DirRef, row: &mut InodeRow) -> Result<DraftRow> {
    let name = std::mem::take(&mut row.draft_key);
    let record = record(apply, root, &name)?.ok_or_else(|| refuse::stale(row.object_id))?;
    apply.account(
        root,
        record.credit.unwrap_or_default() - usage::of_name(false) - row.content_usage(),
    );
    row.has_only_grown = false;
    delete_record(apply, root, &name, &record);
    apply.delete(tables::INODE, &InodeKey::of(root, row.id()));
    apply.name_changed(root, &name);
    apply.inode_changed(row.object_id);
    Ok(record)
}

/// Unlinks the draft of `name`, if there is one. The object of that key stays.
pub fn discard(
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

/// Sets the draft of `name` aside if a client has replaced or deleted that key.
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
        return match current == 0 && root.bucket().is_gdpr() {
            true => discard(apply, root, name, None),
            false => kept_drafts::set_aside(apply, root, name, None),
        };
    }
    apply.account(root, record.credit.take().unwrap_or_default());
    record.base_id = 0;
    apply.put(tables::DRAFT, &DraftKey::of(root, name), &record);
    Ok(())
}

/// Stores `row` after a change of its rights or tags. An object and its draft are one file, so the other gets them too.
pub fn store_attributes(apply: &mut Apply<'_>, slot: &Slot, row: &InodeRow) -> Result<()> {
    apply.store(slot, row)?;
    let (root, name, other) = match slot {
        Slot::Key { dir, name } => (*dir, &name[..], at(apply, dir, name)?),
        Slot::Draft(key) => {
            let (root, name) = (DirRef::root(key.volume, key.bucket), &row.draft_key[..]);
            (root, name, super::child(apply, &root, name)?)
        }
        _ => return Ok(()),
    };
    let Some(other) = other else { return Ok(()) };
    if is_displaced(apply, &root, name)? {
        return Ok(());
    }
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
