//! Assigns a bucket's new redundancy or class to its files, which queues their data for [`conversion`].
//!
//! The leader finds the files in one view of the database, so that no rename hides one. The assignment is complete once
//! a view has none left.

use std::collections::BTreeSet;

use ozone_model::{ContentUsage, Redundancy, StoragePolicy};
use ozone_om_schema::{AssignmentKey, BucketIdKey, ConversionKey, FileId};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    AssignmentRow, AssignmentStep, BucketRow, ClassChange, ConversionRow, DirRef, InodeKind,
    InodeRef, InodeRow, RedundancyChange, Replication,
};
use ozone_proto::om::Status;

use crate::error::{OmError, Result};
use crate::state::apply::{Apply, first_unused_id};
use crate::state::content::{conversion, extents, file_map, resurvey};
use crate::state::namespace::{self, ROW_VERSION, Slot, StoredInode, flat, locations};
use crate::state::object_lock;
use crate::state::redundancy;
use crate::state::usage::limits;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of extents that one command reads.
pub const MAX_EXTENTS: usize = 4096;

/// Begins to assign the redundancy of `bucket`, in place of any earlier one. Fails if the result may exceed its quota.
pub fn change_redundancy(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let Some(to) = redundancy::named(bucket.replication) else {
        return Ok(());
    };
    check_quota(apply, bucket, to)?;
    let change = RedundancyChange {
        to: Some(to.into()),
        next_id: first_unused_id(apply)?,
        index: apply.index,
        is_assigned: false,
    };
    begin(apply, bucket, |row, was_idle| {
        row.change = Some(change);
        if let Some(other) = &mut row.class_change {
            other.is_assigned |= was_idle;
        }
    })
}

/// Begins to assign the class of `bucket`.
pub fn change_class(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    let change = ClassChange {
        ssd: bucket.ssd,
        next_id: first_unused_id(apply)?,
        index: apply.index,
        is_assigned: false,
    };
    begin(apply, bucket, |row, was_idle| {
        row.class_change = Some(change);
        if let Some(other) = &mut row.change {
            other.is_assigned |= was_idle;
        }
    })
}

/// The last changes of a bucket. One that has never happened applies to no file.
#[derive(Clone, Copy)]
struct Changes {
    redundancy: RedundancyChange,
    class: ClassChange,
    /// The log index of the later one.
    index: u64,
}

impl Changes {
    fn of(rows: &impl Rows, root: &DirRef) -> Result<Self> {
        let row = conversion::of_bucket(rows, root.bucket())?;
        Ok(Self {
            redundancy: row.change.unwrap_or_default(),
            class: row.class_change.unwrap_or_default(),
            index: conversion::changed_at(&row),
        })
    }

    /// Leaves out a change that all files have got. A lifecycle rule may have changed a file since.
    fn pending(self) -> Self {
        Self {
            redundancy: Some(self.redundancy)
                .filter(|it| !it.is_assigned)
                .unwrap_or_default(),
            class: Some(self.class)
                .filter(|it| !it.is_assigned)
                .unwrap_or_default(),
            ..self
        }
    }

    /// Returns the replication of a file after the changes, or `None` if the file is newer.
    fn assigned(&self, row: &InodeRow) -> Option<Replication> {
        let to = self
            .redundancy
            .to
            .filter(|_| row.object_id < self.redundancy.next_id);
        let ssd = (row.object_id < self.class.next_id).then_some(self.class.ssd);
        let base = to.or(row.replication.filter(|_| ssd.is_some()))?;
        Some(Replication {
            ssd: ssd.unwrap_or(row.replication.is_some_and(|it| it.ssd)),
            ..base
        })
    }
}

/// `record` stores the change. It learns whether all earlier assignments had ended.
fn begin(
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
    record: impl FnOnce(&mut ConversionRow, bool),
) -> Result<()> {
    let key = AssignmentKey::new(bucket.id());
    let row = AssignmentRow {
        version: ROW_VERSION,
        root: Some(namespace::bucket_root(bucket)),
        ..tables::ASSIGNMENT.get(apply, &key)?.unwrap_or_default()
    };
    apply.put(tables::ASSIGNMENT, &key, &row);
    conversion::update(apply, bucket.id(), |row| {
        let was_idle = !row.conversion.as_ref().is_some_and(|it| it.assigning);
        record(row, was_idle);
        let conversion = row.conversion.get_or_insert_default();
        conversion.assigning = true;
        conversion.older_bytes = conversion
            .pending
            .iter()
            .map(|it| it.bytes)
            .fold(0, u64::saturating_add);
    })
}

fn check_quota(rows: &impl Rows, bucket: &BucketRow, to: Redundancy) -> Result<()> {
    // Both bound the data: the sizes include holes, and the used bytes include copies.
    let needed = to.stored_bytes(bucket.usage().size.cast_unsigned().min(bucket.used_bytes));
    for limit in limits::of_bucket(rows, bucket)? {
        let room = limit.quota.free(limit.beside()).space;
        if needed > room.max(bucket.used_bytes) {
            let whose = if limit.kind == "user" {
                "its owner's"
            } else {
                "its"
            };
            return Err(OmError::refused(
                Status::QuotaExceeded,
                format!(
                    "With {to}, bucket {} needs up to {needed} bytes, but {whose} space quota leaves {room}: raise the quota first.",
                    bucket.name
                ),
            ));
        }
    }
    Ok(())
}

/// Removes the rows of a deleted bucket.
pub fn forget(apply: &mut Apply<'_>, bucket: BucketId) {
    apply.delete(tables::ASSIGNMENT, &AssignmentKey::new(bucket));
    apply.delete(tables::CONVERSION, &ConversionKey::new(bucket));
    resurvey::forget(apply, bucket);
}

/// Returns the replication for an `upload` if the bucket has changed since it began.
pub fn changed_during(
    rows: &impl Rows,
    root: &DirRef,
    upload: &InodeRow,
) -> Result<Option<Replication>> {
    Ok(Changes::of(rows, root)?.assigned(upload))
}

/// Returns the replication that a file has yet to get. A lock keeps only its redundancy.
fn lacking(
    rows: &impl Rows,
    root: &DirRef,
    row: &InodeRow,
    changes: &Changes,
) -> Result<Option<Replication>> {
    let is_file = namespace::kind(row) == InodeKind::File && !row.is_delete_marker();
    let differs =
        |to: &Replication| redundancy::policy(Some(*to)) != redundancy::policy(row.replication);
    let Some(to) = changes
        .pending()
        .assigned(row)
        .filter(|it| is_file && differs(it))
    else {
        return Ok(None);
    };
    Ok(match is_forbidden(rows, root, row, Some(to))? {
        true => row
            .replication
            .map(|it| Replication { ssd: to.ssd, ..it })
            .filter(differs),
        false => Some(to),
    })
}

/// Whether a lock forbids this redundancy: that of the file, or that of a version that reads its blocks.
fn is_forbidden(
    rows: &impl Rows,
    root: &DirRef,
    row: &InodeRow,
    to: Option<Replication>,
) -> Result<bool> {
    let forbids = |row: &InodeRow| object_lock::forbids_redundancy(row, to);
    let borrowers = || file_map::loans::borrowing_rows(rows, FileId::of(root, row));
    Ok(forbids(row) || (row.extents_in_table && borrowers()?.iter().any(forbids)))
}

/// Reports each file that lacks the bucket's last change, and `None` for every other row. An error ends the scan. Returns
/// the log index of the change if no file lacks it. `rows` must be a consistent view. Blocks.
pub fn scan(
    rows: &impl Rows,
    root: &DirRef,
    report: &mut dyn FnMut(Option<InodeRef>) -> Result<()>,
) -> Result<Option<u64>> {
    let (changes, mut is_complete) = (Changes::of(rows, root)?, true);
    if !conversion::progress(rows, root.bucket())?.is_some_and(|it| it.assigning) {
        // Only the rest of a file of `assign_one` is left.
        return Ok(Some(changes.index));
    }
    let mut visit = |dir: DirRef, name: &[u8], row: &InodeRow| {
        let file = lacking(rows, root, row, &changes)?.map(|_| InodeRef {
            dir: Some(dir),
            name: name.to_vec().into(),
            object_id: row.object_id,
        });
        is_complete &= file.is_none();
        report(file)
    };
    let bucket = BucketIdKey::of(root);
    if root.is_object_store() {
        let objects = flat::bucket_key(rows, root)?.objects(b"");
        tables::KEY.for_each(rows, objects, |key, row| visit(*root, key.name(), &row))?;
    } else {
        tables::FILE.for_each(rows, bucket.entries(), |key, row| {
            visit(root.with_parent(key.parent()), key.name(), &row)
        })?;
    }
    tables::INODE.for_each(rows, bucket.inodes(), |_, row| visit(*root, b"", &row))?;
    // An orphan can get a name.
    tables::ORPHAN.for_each(rows, bucket.inodes(), |_, orphan| {
        visit(*root, b"", &orphan.inode.unwrap_or_default())
    })?;
    Ok(is_complete.then_some(changes.index))
}

/// Assigns the redundancy to the first files of the step, and returns their number.
pub fn advance(apply: &mut Apply<'_>, step: &AssignmentStep) -> Result<usize> {
    let key = AssignmentKey::new(BucketId(step.bucket_id));
    let Some(mut cursor) = tables::ASSIGNMENT.get(apply, &key)? else {
        return Ok(step.files.len());
    };
    let root = cursor.root.unwrap_or_default();
    let (changes, mut budget, mut taken) = (Changes::of(apply, &root)?, MAX_EXTENTS, 0);
    apply.usage.is_exempt = true;
    let unfinished = std::mem::take(&mut cursor.object_id);
    if unfinished != 0
        && let Some(found) =
            locations::find_file(apply, FileId::new(root.bucket(), ObjectId(unfinished)))?
    {
        budget -= queue_blocks(apply, &found.row, &mut cursor, budget)?;
    }
    for file in &step.files {
        if budget == 0 {
            break;
        }
        taken += 1;
        let found = match namespace::find_even_if_kept(apply, file) {
            Ok(found) => found,
            Err(fault) if !fault.is_refusal() => return Err(fault),
            Err(_) => continue,
        };
        if let Some(to) = lacking(apply, &root, &found.row, &changes)? {
            budget -= assign(apply, found, Some(to), &mut cursor, budget)?;
        }
    }
    if cursor.object_id == 0 && step.completes == changes.index {
        if conversion::progress(apply, root.bucket())?.is_some_and(|it| it.assigning) {
            resurvey::begin(apply, root.bucket())?;
        }
        apply.delete(tables::ASSIGNMENT, &key);
        conversion::update(apply, root.bucket(), |row| {
            row.conversion.get_or_insert_default().assigning = false
        })?;
    } else {
        apply.put(tables::ASSIGNMENT, &key, &cursor);
    }
    Ok(taken)
}

/// Whether the bucket's cursor is in use.
pub fn is_running(rows: &impl Rows, bucket: BucketId) -> Result<bool> {
    tables::ASSIGNMENT.contains(rows, &AssignmentKey::new(bucket))
}

/// Gives one file its own redundancy and class, and returns the number of extents that it has read. A longer map than
/// [`MAX_EXTENTS`] takes the bucket's cursor, which must be free.
pub fn assign_one(
    apply: &mut Apply<'_>,
    root: &DirRef,
    file: StoredInode,
    to: StoragePolicy,
) -> Result<usize> {
    let mut cursor = AssignmentRow {
        version: ROW_VERSION,
        root: Some(*root),
        ..Default::default()
    };
    let extents = assign(apply, file, Some(to.into()), &mut cursor, MAX_EXTENTS)?;
    if cursor.object_id != 0 {
        apply.put(
            tables::ASSIGNMENT,
            &AssignmentKey::new(root.bucket()),
            &cursor,
        );
    }
    Ok(extents)
}

/// Sets the redundancy of a file, and begins to [queue its blocks](queue_blocks).
fn assign(
    apply: &mut Apply<'_>,
    StoredInode { slot, mut row }: StoredInode,
    to: Option<Replication>,
    cursor: &mut AssignmentRow,
    limit: usize,
) -> Result<usize> {
    let before = row.content_usage();
    row.replication = to;
    apply.account_content(&cursor.root.unwrap_or_default(), &slot, before, &row)?;
    if let Slot::Key { dir, name } = &slot {
        // The backfill may not have reached the key.
        locations::set_key(apply, &row, dir, name);
    }
    cursor.offset = 0;
    let extents = queue_blocks(apply, &row, cursor, limit)?;
    apply.store_unchanged(&slot, &row)?;
    Ok(extents)
}

/// Queues the blocks of up to `limit` extents from the cursor's offset, and returns the number of extents. If more
/// follow, the cursor names the file.
fn queue_blocks(
    apply: &mut Apply<'_>,
    row: &InodeRow,
    cursor: &mut AssignmentRow,
    limit: usize,
) -> Result<usize> {
    let file = FileId::of(&cursor.root.unwrap_or_default(), row);
    let (page, more) = file_map::read_own(apply, file, row, cursor.offset, u64::MAX, limit)?;
    let blocks = page
        .iter()
        .filter_map(extents::in_block)
        .map(|(block, _)| block);
    for block in blocks.collect::<BTreeSet<_>>() {
        conversion::reconsider(apply, file, block, row.replication)?;
    }
    if let Some(last) = page.last().filter(|_| more) {
        (cursor.object_id, cursor.offset) = (row.object_id, extents::end(last));
    }
    Ok(page.len())
}
