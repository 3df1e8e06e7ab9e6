//! The versions of a target. They keep the ids that they have at the source (docs/design/snapshots.md).
//!
//! A target can have further versions. Suppose that a rollback has put a copy of `v1` on top of a key, and that the
//! source's current version `v2` is older than this copy. The OM then gives `v2` a later time, and thus another id:
//! the right current version matters more than its id.
//!
//! A noncurrent version can arrive without its successor, which is omitted, skipped or still in transit. A *provisional*
//! delete marker then covers it, until a newer entry of the source arrives. It also covers the version of an earlier round
//! whose successor is skipped. That marker has the flag `kept`: the version below is the last good copy, and outlasts its original.

use ozone_om_schema::VersionKey;
use ozone_proto::namespace::{
    DirRef, InodeRow, ObjectVersion, OpenHolders, Receipt, RemovedVersion,
};
use ozone_proto::version::VersionId;

use super::content::close_outdated;
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace::{self, Slot, StoredInode, versions};
use crate::store::layout_version::Feature;
use crate::tables;

/// The number of times that a noncurrent version tries if other entries have its own.
const MAX_SHIFT_MS: usize = 1000;

/// A removed object is lost to the programs that have it open.
pub(super) fn no_holders(row: &InodeRow) -> OpenHolders {
    OpenHolders {
        object_id: row.object_id,
        sessions: Vec::new(),
    }
}

/// Whether a published object needs all its data again, because a round has skipped its repair.
pub(super) fn is_damaged(row: &InodeRow) -> bool {
    let receipt = row.receipt.as_ref();
    receipt.is_some_and(|it| it.is_new && !it.is_complete)
}

/// Sets the result of [`is_damaged`]. The mark is the receipt of a new file without data, which belongs to no round.
pub(super) fn set_damaged(row: &mut InodeRow, is_damaged: bool) {
    let receipt = Receipt {
        is_new: is_damaged,
        is_closed: row.is_closed(),
        ..Default::default()
    };
    row.receipt = (is_damaged || receipt.is_closed).then(|| Box::new(receipt));
}

/// Returns the id of an imported version. An import also names its null versions in this way, since only their id finds them.
fn foreign_id(apply: &Apply<'_>, source: &InodeRow) -> Option<VersionId> {
    let is_known = apply.command.layout.has(Feature::Imports);
    source.foreign_id().filter(|_| is_known)
}

/// Returns the entry of `key` that is the version `source`.
pub(super) fn find(
    apply: &Apply<'_>,
    root: &DirRef,
    key: &[u8],
    source: &InodeRow,
) -> Result<Option<StoredInode>> {
    if let Some(id) = foreign_id(apply, source) {
        return versions::find(apply, root, key, id);
    }
    // A null version has this id too, if the target has had another.
    let id = VersionId::Unique {
        time_ms: source.version_time_ms(),
        object_id: source.public_id(),
    };
    let found = versions::find(apply, root, key, id)?;
    if found.is_some() || source.version_id() != VersionId::Null {
        return Ok(found);
    }
    let identity = |it: &InodeRow| {
        (
            it.version_time_ms(),
            it.btime_ns,
            it.size,
            it.is_delete_marker(),
        )
    };
    Ok(versions::find(apply, root, key, VersionId::Null)?
        .filter(|it| identity(&it.row) == identity(source)))
}

/// Gives `row` the version id of `source`.
pub(super) fn label(row: &mut InodeRow, source: &InodeRow, time_ms: u64, is_null: bool) {
    row.origin_id = if is_null { 0 } else { source.public_id() };
    row.object_version = Some(Box::new(ObjectVersion {
        time_ms,
        is_null,
        is_delete_marker: source.is_delete_marker(),
        ..Default::default()
    }));
}

/// Adds `row` as the version `source` of `key`. With `keeps_time`, even a current version goes below newer entries.
pub(super) fn add(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
    mut row: InodeRow,
    source: &InodeRow,
    keeps_time: bool,
) -> Result<()> {
    let provisional = uncover(apply, root, key)?;
    // A damaged or hidden copy gives way, unless it is locked.
    if let Some(mut old) = find(apply, root, key, source)? {
        if !old.row.object_lock().is_active(apply.command.now()) {
            erase(apply, root, key, &old.row)?;
        } else if is_damaged(&old.row) {
            // Otherwise each retry would add a further copy.
            set_damaged(&mut old.row, false);
            apply.store(&old.slot, &old.row)?;
        }
    }
    let mut is_null = source.version_id() == VersionId::Null;
    if is_null && let Some(other) = versions::find(apply, root, key, VersionId::Null)? {
        is_null = !versions::keeps(versions::setting(apply, root)?, &other.row)
            && other.row.version_time_ms() < source.version_time_ms();
        if is_null {
            erase(apply, root, key, &other.row)?;
        }
    }
    label(
        &mut row,
        source,
        free_time(apply, root, key, source, keeps_time)?,
        is_null,
    );
    // A locked copy may have kept the id.
    if let Some(id) = foreign_id(apply, source).filter(|it| *it != VersionId::Null)
        && versions::find(apply, root, key, id)?.is_none()
    {
        row.object_version.get_or_insert_default().foreign_id = id.to_string();
    }
    let id = row.object_id;
    versions::merge(apply, root, key, row)?;
    if source.noncurrent_key().is_some()
        && apply.command.layout.has(Feature::ProvisionalMarkers)
        && let Some(current) = namespace::child(apply, root, key)?
        && (provisional.is_some() || current.row.object_id == id)
    {
        cover(
            apply,
            root,
            key,
            &current.row,
            provisional.is_some_and(|it| it.kept),
        )?;
    }
    Ok(())
}

/// Puts a provisional marker on the version `current`.
fn cover(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
    current: &InodeRow,
    is_last_copy: bool,
) -> Result<()> {
    let mut marker = versions::new_marker(apply)?;
    marker.kept = is_last_copy;
    marker.object_version = Some(Box::new(ObjectVersion {
        time_ms: current.version_time_ms().saturating_add(1),
        is_delete_marker: true,
        is_provisional: true,
        ..Default::default()
    }));
    versions::merge(apply, root, key, marker)
}

/// Removes and returns the provisional marker of `key`, if it has one.
pub(super) fn uncover(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
) -> Result<Option<InodeRow>> {
    let found = provisional_marker(apply, root, key)?;
    if let Some(marker) = &found {
        erase(apply, root, key, marker)?;
    }
    Ok(found)
}

/// Follows the skip of the current object `source`, and covers the version that it has replaced.
pub(super) fn cover_replaced(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
    source: &InodeRow,
) -> Result<()> {
    // The marker of a directory must go on protecting its keys.
    if !apply.command.layout.has(Feature::ProvisionalMarkers)
        || key.ends_with(b"/")
        || provisional_marker(apply, root, key)?.is_some_and(|it| it.kept)
    {
        return Ok(());
    }
    let was_covered = uncover(apply, root, key)?.is_some();
    let Some(StoredInode { row, .. }) = namespace::child(apply, root, key)? else {
        return Ok(());
    };
    // A repair skips the same content. So may the round after a rollback, whose copy has later times.
    let is_same = (row.size, row.mtime_ns) == (source.size, source.mtime_ns)
        && (row.ctime_ns == source.ctime_ns || row.version_time_ms() >= source.version_time_ms());
    if is_same && !was_covered {
        return Ok(());
    }
    // A full bucket must not keep the replaced version current.
    apply.usage.is_exempt = true;
    cover(apply, root, key, &row, true)
}

/// Makes the version `source` current again, if only a provisional marker covers it.
pub(super) fn reinstate(
    apply: &mut Apply<'_>,
    root: &DirRef,
    key: &[u8],
    source: &InodeRow,
) -> Result<()> {
    if let Some(found) = find(apply, root, key, source)?
        && let Some(marker) = marker_on(apply, root, key, &found.row)?
    {
        erase(apply, root, key, &marker)?;
    }
    Ok(())
}

/// Returns the provisional marker that directly follows the version `row`.
fn marker_on(
    apply: &Apply<'_>,
    root: &DirRef,
    key: &[u8],
    row: &InodeRow,
) -> Result<Option<InodeRow>> {
    let found = provisional_marker(apply, root, key)?;
    Ok(found.filter(|it| it.version_time_ms() == row.version_time_ms().saturating_add(1)))
}

/// Returns the newest entry of `key`, if that is a provisional marker.
fn provisional_marker(apply: &Apply<'_>, root: &DirRef, key: &[u8]) -> Result<Option<InodeRow>> {
    if namespace::child(apply, root, key)?.is_some() {
        return Ok(None);
    }
    let newest = versions::newest_before(apply, root, key, u64::MAX)?;
    Ok(newest.filter(|row| {
        row.object_version
            .as_ref()
            .is_some_and(|it| it.is_provisional)
    }))
}

fn free_time(
    apply: &Apply<'_>,
    root: &DirRef,
    key: &[u8],
    source: &InodeRow,
    keeps_time: bool,
) -> Result<u64> {
    let (wanted, newest) = (
        source.version_time_ms(),
        versions::newest_time(apply, root, key)?,
    );
    if wanted > i64::MAX.cast_unsigned() {
        return Err(refuse::invalid("the time of a version is out of range"));
    }
    if source.noncurrent_key().is_none() && !(keeps_time && newest > Some(wanted)) {
        return Ok(wanted.max(newest.map_or(0, |it| it.saturating_add(1))));
    }
    for time_ms in (0..=wanted).rev().take(MAX_SHIFT_MS) {
        if Some(time_ms) != newest
            && !tables::VERSION.contains(apply, &VersionKey::of(root.bucket(), key, time_ms))?
        {
            return Ok(time_ms);
        }
    }
    Err(refuse::exists(key))
}

/// Removes a version that the source no longer has. A locked one stays, and so does a last good copy.
pub(super) fn remove(apply: &mut Apply<'_>, root: &DirRef, removed: &RemovedVersion) -> Result<()> {
    let key = &removed.key[..];
    let Some(StoredInode { slot, mut row }) =
        find(apply, root, key, super::row_of(removed.row.as_ref())?)?
    else {
        return Ok(());
    };
    if !removed.uncovers && marker_on(apply, root, key, &row)?.is_some_and(|it| it.kept) {
        // No later revocation at the source reaches it.
        let original = row.clone();
        close_outdated(&mut row, &original, true);
        return apply.store(&slot, &row);
    }
    let time_ms = row.version_time_ms();
    let uncovers = !matches!(slot, Slot::Version(_))
        || (versions::newest_time(apply, root, key)? == Some(time_ms)
            && versions::newest_before(apply, root, key, time_ms)?
                .is_some_and(|it| !it.is_delete_marker()));
    if row.object_lock().is_active(apply.command.now()) || (uncovers && !removed.uncovers) {
        return Ok(());
    }
    erase(apply, root, key, &row)?;
    if let Some(marker) = provisional_marker(apply, root, key)?
        && versions::newest_before(apply, root, key, marker.version_time_ms())?.is_none()
    {
        erase(apply, root, key, &marker)?;
    }
    Ok(())
}

/// Keeps the times of the root, which come from the source.
fn erase(apply: &mut Apply<'_>, root: &DirRef, key: &[u8], row: &InodeRow) -> Result<()> {
    let before = namespace::directory(apply, root)?;
    versions::remove(apply, root, key, row.version_id(), Some(&no_holders(row)))?;
    apply.store_unchanged(&before.slot, &before.row)
}
