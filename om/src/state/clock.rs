//! The replicated clock, for deadlines that a wrong wall clock must not shorten (docs/adr/0051, docs/adr/0067).
//!
//! Each leader continues the stored uptime by its monotonic clock. Uptime thus never passes faster than real time.

use ozone_common::clock::PLAUSIBLE_GAP;
use ozone_proto::namespace::{ClockRow, Moment};
use ozone_tables::ClockKey;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::lifecycle;
use crate::state::namespace::ROW_VERSION;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Returns the clock, unless it was never started.
pub(crate) fn find(rows: &impl Rows) -> Result<Option<ClockRow>> {
    tables::CLOCK.get(rows, &ClockKey)
}

/// Returns the stored time. It may lag, but reaches every deadline.
pub(crate) fn last_tick(rows: &impl Rows) -> Result<Moment> {
    Ok(find(rows)?.and_then(|row| row.now).unwrap_or_default())
}

/// Whether the stored time has a deadline ahead, or a bucket has lifecycle rules.
pub(crate) fn is_watched(rows: &impl Rows) -> Result<bool> {
    let row = find(rows)?.unwrap_or_default();
    let (now, deadline) = (
        row.now.unwrap_or_default(),
        row.last_deadline.unwrap_or_default(),
    );
    Ok(!now.has_reached(deadline) || lifecycle::is_in_use(rows)?)
}

/// Whether a gap of the clock has a meaning. Before [`Feature::GuardedClock`], leaders let an unused clock stand still.
pub(crate) fn is_ticking(rows: &impl Rows) -> Result<bool> {
    Ok(find(rows)?.is_some_and(|row| row.always_ticks) || lifecycle::is_in_use(rows)?)
}

/// Returns the uptime that must still pass until the wall time of `now` is trusted.
///
/// A jump of the clock looks like a downtime. After either, the OMs must run for as long as the implausible part of the gap.
pub(crate) fn doubt_ms(rows: &impl Rows, now: Moment) -> Result<u64> {
    let trusted = find(rows)?.and_then(|row| row.trusted).unwrap_or(now);
    let uptime_ms = now.uptime_ms.saturating_sub(trusted.uptime_ms);
    let gap_ms = now.wall_ms.saturating_sub(trusted.wall_ms + uptime_ms);
    Ok(gap_ms.saturating_sub(PLAUSIBLE_GAP.as_millis() as u64 + uptime_ms))
}

/// Stores the time of the command. Trusts it if it is plausible, or if the caller `confirms` it.
pub(crate) fn tick(apply: &mut Apply<'_>, confirms: bool) -> Result<()> {
    let row = ticked(apply, confirms)?;
    apply.put(tables::CLOCK, &ClockKey, &row);
    Ok(())
}

/// Like [`tick`], for a lock or a hold. The stored time then stays current until `deadline`.
pub(crate) fn advance(apply: &mut Apply<'_>, deadline: Option<Moment>) -> Result<()> {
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
    let (now, is_guarded) = (
        apply.command.now(),
        apply.command.layout.has(Feature::GuardedClock),
    );
    let old = find(apply)?.unwrap_or(ClockRow {
        only_ticks: is_guarded,
        ..Default::default()
    });
    let starts = is_guarded && !is_ticking(apply)?;
    let is_trusted = confirms || starts || doubt_ms(apply, now)? == 0;
    Ok(ClockRow {
        version: ROW_VERSION,
        now: Some(now),
        trusted: if is_trusted { Some(now) } else { old.trusted },
        always_ticks: old.always_ticks || is_guarded,
        ..old
    })
}
