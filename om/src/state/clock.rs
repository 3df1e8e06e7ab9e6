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

/// Stores the time of the command, and keeps the clock ticking until `deadline`.
pub(crate) fn advance(apply: &mut Apply<'_>, deadline: Option<Moment>) -> Result<()> {
    let old = find(apply)?.unwrap_or_default();
    let row = ClockRow {
        version: ROW_VERSION,
        now: Some(apply.command.now()),
        last_deadline: old
            .last_deadline
            .into_iter()
            .chain(deadline)
            .reduce(Moment::latest),
    };
    apply.put(tables::CLOCK, &ClockKey, &row);
    Ok(())
}
