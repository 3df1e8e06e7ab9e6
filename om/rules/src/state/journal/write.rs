//! Records changes. Each function follows its change, and gets the inode as it is afterwards.

use ozone_proto::journal::{JournalEntry, JournalKind, JournalOperation, WriteSource};
use ozone_proto::namespace::{DirRef, InodeKind, InodeRow};

use super::bounds;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::namespace::{self, paths};
use crate::store::layout_version::Feature;

/// Most characters of an ETag, which the writer of a key chooses.
const MAX_ETAG: usize = 256;

/// A directory, and a name in it.
type Name<'a> = (&'a DirRef, &'a [u8]);

/// Whether the WRITE of a file is still to come.
fn is_unfinished(row: &InodeRow) -> bool {
    row.hsync_client != 0
}

/// Records an operation on the inode `row`, which has or had the name `at`.
pub fn record(
    apply: &mut Apply<'_>,
    operation: JournalOperation,
    at: Name<'_>,
    row: &InodeRow,
) -> Result<()> {
    append(apply, operation, (at, None), row, |_| ())
}

/// Records finished content.
pub fn record_write(
    apply: &mut Apply<'_>,
    at: Name<'_>,
    row: &InodeRow,
    source: WriteSource,
) -> Result<()> {
    let complete = |entry: &mut JournalEntry| entry.set_source(source);
    append(apply, JournalOperation::Write, (at, None), row, complete)
}

/// Records the removal of a name, or with `is_current` false that of a noncurrent version or a delete marker.
pub fn record_removal(
    apply: &mut Apply<'_>,
    at: Name<'_>,
    row: &InodeRow,
    is_current: bool,
) -> Result<()> {
    let operation = match is_current {
        true => JournalOperation::Delete,
        false => JournalOperation::DeleteVersion,
    };
    record(apply, operation, at, row)
}

/// Records a rename, which may have replaced `to`.
pub fn record_rename(
    apply: &mut Apply<'_>,
    from: Name<'_>,
    to: Name<'_>,
    row: &InodeRow,
) -> Result<()> {
    append(
        apply,
        JournalOperation::Rename,
        (from, Some(to)),
        row,
        |_| (),
    )
}

/// Records that two names have swapped their inodes. Each comes with its former one.
pub fn record_exchange(
    apply: &mut Apply<'_>,
    first: (Name<'_>, &InodeRow),
    second: (Name<'_>, &InodeRow),
) -> Result<()> {
    for ((from, row), (to, _)) in [(first, second), (second, first)] {
        let complete = |entry: &mut JournalEntry| entry.is_exchange = true;
        append(
            apply,
            JournalOperation::Rename,
            (from, Some(to)),
            row,
            complete,
        )?;
    }
    Ok(())
}

fn append(
    apply: &mut Apply<'_>,
    operation: JournalOperation,
    ((dir, name), to): (Name<'_>, Option<Name<'_>>),
    row: &InodeRow,
    complete: impl FnOnce(&mut JournalEntry),
) -> Result<()> {
    if apply.is_trial() || dir.bucket_id == 0 || !apply.command.layout.has(Feature::Journal) {
        return Ok(());
    }
    let Some(mut head) = bounds::open(apply, dir)? else {
        return Ok(());
    };
    let Some(path) = paths::of(apply, dir, name)? else {
        return Ok(());
    };
    let caller = &apply.command.caller;
    let mut entry = JournalEntry {
        time_ms: apply.time_ms(),
        user: caller.user.clone(),
        host: caller.host.clone(),
        interface: caller.interface.clone(),
        path: path.bytes.into(),
        is_shortened: path.is_shortened,
        parent_id: dir.parent_id,
        ..describe(operation, (dir, name), row)
    };
    if let Some((dir, name)) = to {
        let path = paths::of(apply, dir, name)?.unwrap_or_default();
        (entry.new_path, entry.new_parent_id) = (path.bytes.into(), dir.parent_id);
        entry.is_shortened |= path.is_shortened;
    }
    complete(&mut entry);
    head.append(apply, &entry)?;
    head.store(apply);
    Ok(())
}

/// Returns the fields that come from the inode.
fn describe(operation: JournalOperation, (dir, name): Name<'_>, row: &InodeRow) -> JournalEntry {
    use JournalOperation::{Link, Rename, Undelete, Write};
    let kind = match namespace::kind(row) {
        // The marker of a directory is one key, and stands for nothing below it.
        _ if dir.is_object_store() && !name.is_empty() => JournalKind::File,
        InodeKind::File => JournalKind::File,
        InodeKind::Directory => JournalKind::Directory,
        InodeKind::Symlink => JournalKind::Symlink,
        _ => JournalKind::Special,
    };
    let mut entry = JournalEntry {
        operation: operation.into(),
        kind: kind.into(),
        object_id: row.object_id,
        is_delete_marker: row.is_delete_marker(),
        is_unfinished: matches!(operation, Rename | Link) && is_unfinished(row),
        ..JournalEntry::default()
    };
    if row.object_version.is_some() {
        entry.version_id = row.version_id().to_string();
    }
    if kind == JournalKind::File && matches!(operation, Write | Rename | Link | Undelete) {
        entry.size = row.size;
        // A digest would confirm a guess of the content after its erasure.
        if !dir.bucket().is_gdpr() {
            entry.etag = etag::shown(row).chars().take(MAX_ETAG).collect();
        }
    }
    entry
}
