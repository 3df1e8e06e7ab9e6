//! Holds, which keep a snapshot from deletion and renaming (docs/design/snapshots.md).

use std::time::Duration;

use ozone_common::units::rounded_duration;
use ozone_proto::namespace::{Moment, SnapshotHold, SnapshotRow};
use ozone_proto::om::Status;

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::usage::held;
use crate::state::{clock, snapshots};

/// The hold that a schedule places. [`MAX_HOLDS`] never refuses it.
pub const OF_SCHEDULE: &str = "schedule";
/// Begins the hold of a restore or a clone. No other name has a space.
const OF_JOB: &str = "job ";
const MAX_HOLDS: usize = 32;
const MAX_NAME_BYTES: usize = 128;

fn check_name(name: &str) -> Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._:@/-".contains(c);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(refuse::invalid(format!(
        "the name of a hold needs 1 to {MAX_NAME_BYTES} letters, digits or characters of ._:@/-"
    )))
}

fn refusal(row: &SnapshotRow, hold: &SnapshotHold, now: Moment) -> OmError {
    let rest = match hold.until {
        Some(until) => {
            let by_wall = until.wall_ms.saturating_sub(now.wall_ms);
            let by_uptime = until.uptime_ms.saturating_sub(now.uptime_ms);
            let left = rounded_duration(Duration::from_millis(by_wall.max(by_uptime)));
            format!(" for another {left}: a dated hold can only be extended, so wait for its end")
        }
        None if hold.name.starts_with(OF_JOB) => {
            ": wait for the end of that restore or clone, or cancel it".to_owned()
        }
        None => format!(
            ": run `ozone sh snapshot release /{}/{} {} --name {}` first",
            row.volume, row.bucket, row.name, hold.name
        ),
    };
    let message = format!("Snapshot {} is held by '{}'{rest}", row.name, hold.name);
    OmError::refused(Status::PermissionDenied, message)
}

/// Whether any hold of the snapshot is in force.
pub fn is_held(row: &SnapshotRow, now: Moment) -> bool {
    row.holds.iter().any(|hold| hold.is_active(now))
}

/// Refuses a held snapshot with `PERMISSION_DENIED`.
pub fn check_unheld(row: &SnapshotRow, now: Moment) -> Result<()> {
    let active = row.holds.iter().filter(|hold| hold.is_active(now));
    match active.max_by_key(|hold| hold.until.map(|until| until.wall_ms)) {
        Some(hold) => Err(refusal(row, hold, now)),
        None => Ok(()),
    }
}

/// Refuses the snapshot that a running restore has taken. It may exceed the limit, so the job must be able to delete it.
pub fn check_holdable(row: &SnapshotRow, now: Moment) -> Result<()> {
    let of_taker = format!("{OF_JOB}{}", row.index);
    let found = row.holds.iter().find(|hold| hold.name == of_taker);
    found.map_or(Ok(()), |hold| Err(refusal(row, hold, now)))
}

/// Adds or extends a hold, and stores the row. Refuses to shorten or remove its date, and a date that a quota has no room for.
pub fn place(
    apply: &mut Apply<'_>,
    row: &mut SnapshotRow,
    name: &str,
    until_ms: Option<u64>,
) -> Result<()> {
    check_name(name)?;
    let now = apply.command.now();
    check_holdable(row, now)?;
    if until_ms.is_some_and(|until_ms| until_ms <= now.wall_ms) {
        return Err(refuse::invalid("a hold needs a date in the future"));
    }
    let until = until_ms.map(|until_ms| now.advanced_to(until_ms));
    row.holds.retain(|hold| hold.is_active(now));
    match row.holds.iter().position(|hold| hold.name == name) {
        Some(at) => {
            let old = row.holds[at].until;
            if until_ms < old.map(|old| old.wall_ms) {
                return Err(refusal(row, &row.holds[at], now));
            }
            row.holds[at].until = until.map(|until| until.latest(old.unwrap_or_default()));
        }
        None if row.holds.len() >= MAX_HOLDS && name != OF_SCHEDULE => {
            return Err(refuse::invalid(format!(
                "snapshot {} has {MAX_HOLDS} holds, which is the limit: release one",
                row.name
            )));
        }
        None => row.holds.push(SnapshotHold {
            name: name.to_owned(),
            until,
            created_ms: now.wall_ms,
            skipped: 0,
        }),
    }
    if until.is_some() {
        held::check(apply, &held::bucket_of(apply, row)?, Some(&*row))?;
        clock::advance(apply, until)?;
    }
    snapshots::store(apply, row);
    recount(apply, row)
}

/// Updates the space that counts against quotas, after a change of the snapshot's holds.
pub fn recount(apply: &mut Apply<'_>, row: &SnapshotRow) -> Result<()> {
    let bucket = held::bucket_of(apply, row)?;
    held::recount(apply, &bucket)
}

/// Removes a hold, and stores the row. Returns whether the hold existed. Refuses one whose date is ahead.
pub fn release(apply: &mut Apply<'_>, row: &mut SnapshotRow, name: &str) -> Result<bool> {
    let Some(at) = row.holds.iter().position(|hold| hold.name == name) else {
        return Ok(false);
    };
    let (hold, now) = (&row.holds[at], apply.command.now());
    if name.starts_with(OF_JOB) || (hold.until.is_some() && hold.is_active(now)) {
        return Err(refusal(row, hold, now));
    }
    row.holds.remove(at);
    snapshots::store(apply, row);
    recount(apply, row)?;
    Ok(true)
}

/// Adds a hold that only [`release_for_job`] removes, regardless of [`MAX_HOLDS`]. Stores the row.
pub fn place_for_job(apply: &mut Apply<'_>, row: &mut SnapshotRow, job: u64) {
    row.holds.push(SnapshotHold {
        name: format!("{OF_JOB}{job}"),
        until: None,
        created_ms: apply.command.now().wall_ms,
        skipped: 0,
    });
    snapshots::store(apply, row);
}

/// Reverses [`place_for_job`].
pub fn release_for_job(apply: &mut Apply<'_>, row: &mut SnapshotRow, job: u64) {
    let name = format!("{OF_JOB}{job}");
    row.holds.retain(|hold| hold.name != name);
    snapshots::store(apply, row);
}
