//! The replicated clock, for deadlines that a wrong wall clock must not shorten (docs/adr/0051).
//!
//! Each leader continues the stored uptime by its monotonic clock. Uptime thus never passes faster than real time.

use ozone_proto::namespace::{ClockRow, Moment};
use ozone_tables::ClockKey;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// By this much the wall clock may outrun the uptime at once, so that a downtime of a night raises no doubt.
const PLAUSIBLE_GAP_MS: u64 = 86_400_000;

/// Returns the clock, unless it was never started.
pub(crate) fn find(rows: &impl Rows) -> Result<Option<ClockRow>> {
    tables::CLOCK.get(rows, &ClockKey)
}

/// Returns the stored time. It may lag, but reaches every deadline.
pub(crate) fn last_tick(rows: &impl Rows) -> Result<Moment> {
    Ok(find(rows)?.and_then(|row| row.now).unwrap_or_default())
}

/// Whether the stored time has a deadline ahead.
pub(crate) fn needs_ticks(rows: &impl Rows) -> Result<bool> {
    let row = find(rows)?.unwrap_or_default();
    Ok(!row
        .now
        .unwrap_or_default()
        .has_reached(row.last_deadline.unwrap_or_default()))
}

/// Returns the uptime that must still pass until the wall time of `now` is trusted.
///
/// A jump of the clock looks like a downtime. After either, the OMs must run for as long as the implausible part of the gap.
pub(crate) fn doubt_ms(rows: &impl Rows, now: Moment) -> Result<u64> {
    let trusted = find(rows)?.and_then(|row| row.trusted).unwrap_or(now);
    let uptime_ms = now.uptime_ms.saturating_sub(trusted.uptime_ms);
    let gap_ms = now.wall_ms.saturating_sub(trusted.wall_ms + uptime_ms);
    Ok(gap_ms.saturating_sub(PLAUSIBLE_GAP_MS + uptime_ms))
}

/// Stores the time of the command, and trusts it.
pub(crate) fn confirm(apply: &mut Apply<'_>) -> Result<()> {
    store(apply, None, true)
}

/// Stores the time of the command, and keeps the clock ticking until `deadline`.
pub(crate) fn advance(apply: &mut Apply<'_>, deadline: Option<Moment>) -> Result<()> {
    let is_trusted = doubt_ms(apply, apply.command.now())? == 0;
    store(apply, deadline, is_trusted)
}

fn store(apply: &mut Apply<'_>, deadline: Option<Moment>, is_trusted: bool) -> Result<()> {
    let (old, now) = (find(apply)?.unwrap_or_default(), Some(apply.command.now()));
    let row = ClockRow {
        version: ROW_VERSION,
        now,
        trusted: if is_trusted { now } else { old.trusted },
        last_deadline: old
            .last_deadline
            .into_iter()
            .chain(deadline)
            .reduce(Moment::latest),
    };
    apply.put(tables::CLOCK, &ClockKey, &row);
    Ok(())
}
