//! The replicated clock, for deadlines that a wrong wall clock must not shorten (docs/design/metadata.md and docs/design/raft.md).
//!
//! Each leader continues the stored uptime by its monotonic clock. Uptime thus never passes faster than real time.

use std::time::Duration;

use ozone_common::clock::implausible_ms;
use ozone_om_schema::ClockKey;
use ozone_proto::namespace::{ClockRow, Moment};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::state::{epochs, lifecycle};
use crate::store::rows::Rows;
use crate::tables;

/// Returns the clock, unless it was never started.
pub(crate) fn find(rows: &impl Rows) -> Result<Option<ClockRow>> {
    tables::CLOCK.get(rows, &ClockKey)
}

/// Returns the stored time. It may lag, but reaches every deadline.
pub fn last_tick(rows: &impl Rows) -> Result<Moment> {
    Ok(find(rows)?.and_then(|row| row.now).unwrap_or_default())
}

/// Whether the stored time has a deadline ahead, or a bucket has lifecycle rules.
pub fn is_watched(rows: &impl Rows) -> Result<bool> {
    let row = find(rows)?.unwrap_or_default();
    let (now, deadline) = (
        row.now.unwrap_or_default(),
        row.last_deadline.unwrap_or_default(),
    );
    Ok(!now.has_reached(deadline) || lifecycle::is_in_use(rows)?)
}

/// Whether a gap of the clock has a meaning. Release 0.4.0 has let an unused clock stand still.
pub fn is_ticking(rows: &impl Rows) -> Result<bool> {
    Ok(find(rows)?.is_some_and(|row| row.always_ticks) || lifecycle::is_in_use(rows)?)
}

/// Returns the uptime that must still pass until the wall time of `now` is trusted.
///
/// A jump of the clock looks like a downtime. After either, the OMs must run for as long as the implausible part of the gap.
pub fn doubt_ms(rows: &impl Rows, now: Moment) -> Result<u64> {
    let trusted = find(rows)?.and_then(|row| row.trusted).unwrap_or(now);
    let uptime_ms = now.uptime_ms.saturating_sub(trusted.uptime_ms);
    Ok(implausible_ms(trusted.wall_ms, now.wall_ms, uptime_ms).saturating_sub(uptime_ms))
}

/// Whether a wall time without a doubt can prove `age`.
///
/// Suppose that a cluster is upgraded, and finalized with a clock that is 40 days ahead. The first tick has no earlier one
/// to contradict it, and makes all older rows look 40 days old. They have only the uptime since then as their sure age.
pub fn can_prove(rows: &impl Rows, now: Moment, age: Duration) -> Result<bool> {
    let row = find(rows)?.unwrap_or_default();
    let has_passed =
        |since_ms| Duration::from_millis(now.uptime_ms.saturating_sub(since_ms)) >= age;
    Ok(row.always_ticks && row.unproven_since_ms.is_none_or(has_passed))
}

/// Starts a clock that stands still, for the first lifecycle rule.
pub fn start(apply: &mut Apply<'_>) -> Result<()> {
    if is_ticking(apply)? {
        return Ok(());
    }
    tick(apply, false)
}

/// Stores the time of the command. Trusts it if it is plausible, or if the caller `confirms` it.
pub fn tick(apply: &mut Apply<'_>, confirms: bool) -> Result<()> {
    let row = ticked(apply, confirms)?;
    apply.put(tables::CLOCK, &ClockKey, &row);
    Ok(())
}

/// Like [`tick`], for a lock or a hold. The stored time then stays current until `deadline`.
pub fn advance(apply: &mut Apply<'_>, deadline: Option<Moment>) -> Result<()> {
    let mut row = ticked(apply, false)?;
    row.only_ticks = false;
    row.last_deadline = row
        .last_deadline
        .into_iter()
        .chain(deadline)
        .reduce(Moment::latest);
    apply.put(tables::CLOCK, &ClockKey, &row);
    Ok(())
}

fn ticked(apply: &Apply<'_>, confirms: bool) -> Result<ClockRow> {
    let now = apply.command.now();
    let old = find(apply)?.unwrap_or(ClockRow {
        only_ticks: true,
        ..Default::default()
    });
    let starts = !is_ticking(apply)?;
    let is_trusted = confirms || starts || doubt_ms(apply, now)? == 0;
    let unproven_since_ms = if confirms {
        None
    } else if !old.always_ticks {
        // No row is older than the service, so the date of its founding bounds the error.
        let is_plausible = |founded_ms| implausible_ms(founded_ms, now.wall_ms, 0) == 0;
        (!epochs::founded_ms(apply)?.is_some_and(is_plausible)).then_some(now.uptime_ms)
    } else {
        old.unproven_since_ms
    };
    Ok(ClockRow {
        version: ROW_VERSION,
        unproven_since_ms,
        now: Some(now),
        trusted: if is_trusted { Some(now) } else { old.trusted },
        always_ticks: true,
        ..old
    })
}
