//! Object lock (docs/design/metadata.md). This file sets locks, and [`guard`] enforces them.

pub(crate) mod guard;

use ozone_model::Redundancy;
use ozone_om_schema::InodeKey;
use ozone_proto::namespace::{
    BucketRow, DirRef, InodeKind, InodeLock, InodeRow, Moment, Replication,
};
use ozone_proto::om::Status;
use ozone_proto::settings::{DefaultRetention, LockChange, ObjectLock, RetentionMode};
use time::OffsetDateTime;

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace::{self, Slot, StoredInode};
use crate::state::{clock, unfinished};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;

const DAY_MS: u64 = 86_400_000;
/// The longest default retention is 100 years, as in S3.
const MAX_DEFAULT_DAYS: u64 = 36_525;
/// The start of the year 10000, which no date format of S3 can show.
const END_OF_TIME_MS: u64 = 253_402_300_800_000;
/// Hadoop's shell uploads a file under this suffix, and then renames it.
const UPLOAD_SUFFIX: &[u8] = b"._COPYING_";
const WRITE_BITS: u32 = 0o222;

/// Whether any bucket may have object lock, which uses the clock. Other clusters pay only for this read.
fn is_in_use(rows: &impl Rows) -> Result<bool> {
    Ok(clock::find(rows)?.is_some_and(|row| !row.only_ticks))
}

/// Returns the setting of the bucket that contains `dir`.
pub fn of_bucket(rows: &impl Rows, dir: &DirRef) -> Result<Option<ObjectLock>> {
    if !is_in_use(rows)? {
        return Ok(None);
    }
    Ok(namespace::bucket_by_id(rows, dir.volume(), dir.bucket())?.and_then(|it| it.object_lock))
}

fn inside(directory: InodeKey) -> DirRef {
    DirRef {
        volume_id: directory.volume.0,
        bucket_id: directory.bucket.0,
        parent_id: directory.object.0,
        snapshot: 0,
    }
}

/// Counts every leap day that the years can contain.
fn days_of(default: DefaultRetention) -> u64 {
    let years = u64::from(default.years);
    u64::from(default.days) + years * 365 + years.div_ceil(4)
}

pub fn check_default(default: DefaultRetention) -> Result<()> {
    if default.mode() == RetentionMode::None
        || (default.days == 0) == (default.years == 0)
        || days_of(default) > MAX_DEFAULT_DAYS
    {
        return Err(refuse::invalid(
            "a default retention needs a mode, and either days or years, up to 100 years",
        ));
    }
    Ok(())
}

/// Returns the new lock of a file in `bucket`. The guard refuses a weaker retention.
pub fn changed(
    mut lock: InodeLock,
    change: LockChange,
    bucket: &BucketRow,
    now: Moment,
) -> Result<Box<InodeLock>> {
    if bucket.object_lock.is_none() {
        let message = format!(
            "Bucket is missing Object Lock Configuration: enable object lock on {} first",
            bucket.name
        );
        return Err(OmError::refused(Status::NoObjectLock, message));
    }
    lock.legal_hold = change.legal_hold.or(lock.legal_hold);
    let Some(retention) = change.retention else {
        return Ok(Box::new(lock));
    };
    let until_ms = retention.until_ms;
    lock.until = if retention.mode == i32::from(RetentionMode::None) {
        None
    } else if retention.mode() != RetentionMode::None
        && (now.wall_ms..END_OF_TIME_MS).contains(&until_ms)
    {
        let extended = lock
            .retained_until(now)
            .filter(|old| old.wall_ms <= until_ms);
        let until = now.advanced_to(until_ms);
        Some(extended.map_or(until, |old| old.advanced_to(until_ms).latest(until)))
    } else {
        return Err(refuse::invalid(
            "a retention needs a known mode, and a date in the future",
        ));
    };
    lock.mode = retention.mode;
    Ok(Box::new(lock))
}

/// Refuses to lock an inode that is no file, or has no single path.
pub fn check_lockable(slot: &Slot, row: &InodeRow) -> Result<()> {
    if namespace::kind(row) != InodeKind::File || matches!(slot, Slot::Inode(_)) {
        return Err(not_lockable());
    }
    Ok(())
}

pub fn not_lockable() -> OmError {
    refuse::invalid(
        "only a file that has never had a second name can be locked: lock a copy, or the files in a directory",
    )
}

/// Gives a complete file the default retention of its bucket, unless it has its own. Returns whether it did.
fn apply_default(apply: &Apply<'_>, dir: &DirRef, row: &mut InodeRow) -> Result<bool> {
    let is_due = namespace::kind(row) == InodeKind::File
        && row.hsync_client == 0
        && row.object_lock().until.is_none();
    let default = of_bucket(apply, dir)?.and_then(|it| it.default_retention);
    let Some(default) = default.filter(|_| is_due) else {
        return Ok(false);
    };
    let (now, lock) = (apply.command.now(), row.lock.get_or_insert_default());
    lock.mode = default.mode;
    lock.until = Some(now.advanced_to(now.wall_ms + days_of(default) * DAY_MS));
    Ok(true)
}

/// Starts the default retention of a key whose upload is complete.
pub fn on_upload(apply: &Apply<'_>, dir: &DirRef, name: &[u8], row: &mut InodeRow) -> Result<()> {
    if dir.is_object_store() || !name.ends_with(UPLOAD_SUFFIX) {
        apply_default(apply, dir, row)?;
    }
    Ok(())
}

/// Like [`on_upload`], for a file that hsync has published earlier.
pub(crate) fn on_close(apply: &Apply<'_>, slot: &Slot, row: &mut InodeRow) -> Result<()> {
    match slot {
        Slot::File(key) => on_upload(apply, &inside(key.directory()), key.name(), row),
        _ => Ok(()),
    }
}

/// Starts the default retention of an upload that gets its final name.
pub fn on_rename(
    apply: &Apply<'_>,
    old_name: &[u8],
    dir: &DirRef,
    row: &mut InodeRow,
) -> Result<()> {
    if old_name.ends_with(UPLOAD_SUFFIX) {
        apply_default(apply, dir, row)?;
    }
    Ok(())
}

/// Starts the default retention of a file that has become read-only.
pub fn on_chmod(apply: &Apply<'_>, dir: &DirRef, slot: &Slot, row: &mut InodeRow) -> Result<()> {
    if row.mode & WRITE_BITS == 0
        && matches!(slot, Slot::File(_) | Slot::Inode(_))
        && apply_default(apply, dir, row)?
    {
        check_lockable(slot, row)?;
    }
    Ok(())
}

/// Whether the files that mounts write in the bucket of `dir` get a default retention once they are [finished](unfinished).
/// In an object store, their publication is an upload.
pub(crate) fn locks_finished_files(apply: &Apply<'_>, dir: &DirRef) -> Result<bool> {
    Ok(apply.command.layout.has(Feature::MountRetention)
        && !dir.is_object_store()
        && !apply.is_mirror
        && of_bucket(apply, dir)?.is_some_and(|it| it.default_retention.is_some()))
}

/// Starts the default retention of a file that a mount has written, unless it has a retention that still runs.
pub(crate) fn on_finish(apply: &mut Apply<'_>, dir: &DirRef, mut found: StoredInode) -> Result<()> {
    if !matches!(found.slot, Slot::File(_)) || is_retained(apply, &found.row) {
        return Ok(());
    }
    // A retention that has ended was that of the former content.
    if let Some(lock) = &mut found.row.lock {
        lock.until = None;
    }
    if apply_default(apply, dir, &mut found.row)? {
        found.row.ctime_ns = apply.time_ns;
        apply.store(&found.slot, &found.row)?;
    }
    Ok(())
}

fn is_retained(apply: &Apply<'_>, row: &InodeRow) -> bool {
    row.object_lock()
        .retained_until(apply.command.now())
        .is_some()
}

/// Refuses a client's removal or hard link of a file that is about to get the default retention, because either would evade it.
pub fn check_not_due(
    apply: &Apply<'_>,
    (dir, name): (&DirRef, &[u8]),
    found: &StoredInode,
) -> Result<()> {
    let is_due = matches!(found.slot, Slot::File(_))
        && !apply.command.is_internal
        && locks_finished_files(apply, dir)?
        && !is_retained(apply, &found.row)
        && unfinished::has_mark(apply, dir, &found.row)?;
    let is_bypassed = || -> Result<bool> {
        let default = of_bucket(apply, dir)?.and_then(|it| it.default_retention);
        Ok(apply.bypasses_governance
            && default.is_some_and(|it| it.mode() == RetentionMode::Governance))
    };
    if !is_due || is_bypassed()? {
        return Ok(());
    }
    let message = format!(
        "{} is protected by object lock: the default retention of its bucket applies to every file that is written there",
        String::from_utf8_lossy(name)
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}

/// Refuses to open a locked file for writing. This only reports the guard's refusal early.
pub(crate) fn check_writable(rows: &impl Rows, name: &[u8], row: &InodeRow) -> Result<()> {
    match &row.lock {
        Some(lock) if lock.is_active(clock::last_tick(rows)?) => Err(refusal(name, lock)),
        _ => Ok(()),
    }
}

/// Refuses to write a locked file. The guard misses a second write in one batch, whose parts share a `data_version`.
pub fn check_commit(apply: &Apply<'_>, name: &[u8], row: &InodeRow) -> Result<()> {
    match &row.lock {
        Some(lock) if lock.is_active(apply.command.now()) => Err(refusal(name, lock)),
        _ => Ok(()),
    }
}

/// Whether the file has a retention, even an ended one, or a legal hold, and would survive fewer failures with `to`.
pub fn forbids_redundancy(row: &InodeRow, to: Option<Replication>) -> bool {
    let spare_nodes = |replication| {
        let redundancy = Redundancy::of_row(replication);
        redundancy.nodes().saturating_sub(redundancy.min_readable())
    };
    row.object_lock().is_active(Moment::default()) && spare_nodes(to) < spare_nodes(row.replication)
}

/// Older clients know no status of its own for this.
fn refusal(name: &[u8], lock: &InodeLock) -> OmError {
    let seconds = lock
        .until
        .unwrap_or_default()
        .wall_ms
        .div_ceil(1000)
        .cast_signed();
    let end = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let end = format!(
        "{} {:02}:{:02}:{:02} UTC, plus the downtime of the OMs",
        end.date(),
        end.hour(),
        end.minute(),
        end.second()
    );
    let reason = match lock.mode() {
        _ if lock.legal_hold() => "remove the legal hold first".to_owned(),
        RetentionMode::None => format!("a file below it is retained until {end}"),
        RetentionMode::Governance => {
            format!("it is retained until {end}, unless an owner bypasses governance")
        }
        RetentionMode::Compliance => format!("it is retained for compliance until {end}"),
    };
    let message = format!(
        "{} is protected by object lock: {reason}",
        String::from_utf8_lossy(name)
    );
    OmError::refused(Status::PermissionDenied, message)
}
