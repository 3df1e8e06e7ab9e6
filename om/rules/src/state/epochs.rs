//! The positions through which the database has passed, and the start of an epoch (docs/design/raft.md).

use ozone_kv::RowSource;
use ozone_om_schema::{Counter, EpochKey, LastCommandKey, NextIdKey, TenuresKey};
use ozone_proto::epoch::{EpochRow, OmRecord, Position, TenuresRow};
use ozone_proto::ids::ObjectId;
use ozone_proto::om::LeaderContext;

use crate::error::Result;
use crate::state::apply::{Apply, first_unused_id};
use crate::store::BatchOverlay;
use crate::store::rows::Rows;
use crate::tables;

/// Number of ended tenures that the database remembers.
const MAX_TENURES: usize = 256;
/// The start of 2026 in Unix ms, from which the clock's floor of the counters grows.
const CLOCK_ORIGIN_MS: u64 = 1_767_225_600_000;
/// The growth of that floor. It uses half of all object ids in 70 years.
const IDS_PER_MS: u64 = 16;
/// The growth of that floor in an hour.
const MAX_LEAD: u64 = 3_600_000 * IDS_PER_MS;
/// Covers the ids and indexes that were used after the last report to SCM.
const MARGIN: u64 = 1 << 24;

/// Returns the position of the rows.
pub fn position<S: RowSource>(rows: &S) -> Result<Position, S::Error> {
    let EpochRow { epoch, tenure, .. } = tables::EPOCH.get(rows, &EpochKey)?.unwrap_or_default();
    let index = tables::LAST_COMMAND
        .get(rows, &LastCommandKey)?
        .map_or(0, |last| last.0);
    Ok(Position {
        epoch,
        tenure,
        index,
    })
}

/// Returns the wall time in ms at which the first tenure of the service began, unless that is forgotten.
pub(crate) fn founded_ms(rows: &impl Rows) -> Result<Option<u64>> {
    let past = tables::TENURES.get(rows, &TenuresKey)?.unwrap_or_default();
    let first = past.ends.get(1).copied().unwrap_or(position(rows)?);
    // The first tenure has recorded the empty database as an end.
    let is_complete = past.ends.first().is_some_and(|end| end.index == 0);
    Ok(is_complete.then_some(first.tenure / 1_000_000))
}

/// Whether `seen` is `end`, or precedes it in the same tenure.
pub fn leads_to(seen: Position, end: Position) -> bool {
    (seen.epoch, seen.tenure) == (end.epoch, end.tenure) && seen.index <= end.index
}

/// Whether the rows have passed through `seen` in their present epoch.
pub fn contains(rows: &impl Rows, seen: Position) -> Result<bool> {
    let own = position(rows)?;
    let past = tables::TENURES.get(rows, &TenuresKey)?.unwrap_or_default();
    Ok(leads_to(seen, own) || (seen.epoch == own.epoch && has_ended(&past, seen)))
}

fn has_ended(past: &TenuresRow, seen: Position) -> bool {
    seen.index <= past.forgotten_index || past.ends.iter().any(|end| leads_to(seen, *end))
}

fn add_end(past: &mut TenuresRow, end: Position) {
    past.ends.push(end);
    if past.ends.len() > MAX_TENURES {
        past.forgotten_index = past.ends.remove(0).index;
    }
}

/// The position during one batch of commands.
pub struct Cursor {
    row: EpochRow,
    index: u64,
}

impl Cursor {
    pub fn load(rows: &BatchOverlay) -> Result<Self> {
        let last = tables::LAST_COMMAND.get(rows, &LastCommandKey)?;
        Ok(Self {
            row: tables::EPOCH.get(rows, &EpochKey)?.unwrap_or_default(),
            index: last.map_or(0, |last| last.0),
        })
    }

    /// Must follow a command that may have begun an epoch.
    pub fn reload_epoch(&mut self, rows: &BatchOverlay) -> Result<()> {
        self.row = tables::EPOCH.get(rows, &EpochKey)?.unwrap_or_default();
        Ok(())
    }

    /// Moves to the command at `log_index`, and returns its index.
    pub fn advance(
        &mut self,
        rows: &mut BatchOverlay,
        log_index: u64,
        decided: &LeaderContext,
    ) -> Result<u64> {
        debug_assert!(
            self.index == 0 || self.index < log_index + self.row.index_offset,
            "a command is applied twice or out of order"
        );
        if let Some(tenure) = decided.tenure.filter(|tenure| *tenure != self.row.tenure) {
            let mut past = tables::TENURES
                .get(&*rows, &TenuresKey)?
                .unwrap_or_default();
            add_end(&mut past, self.position());
            tables::TENURES.put(rows, &TenuresKey, &past);
            self.row.tenure = tenure;
            if self.index > 0 {
                // The database may be an unnoticed old copy.
                let mut floor = clock_floor(decided.time_ns() / 1_000_000);
                if self.index > floor + MAX_LEAD {
                    // The floor no longer separates two copies. The low bits of a tenure, a time in ns, serve as a random number.
                    floor = self.index + u64::from(tenure as u32);
                }
                let offset = floor.saturating_sub(log_index);
                self.row.index_offset = self.row.index_offset.max(offset);
            }
            tables::EPOCH.put(rows, &EpochKey, &self.row);
        }
        self.index = log_index + self.row.index_offset;
        Ok(self.index)
    }

    /// Records the last command, and returns its position.
    pub fn store(self, rows: &mut BatchOverlay) -> Position {
        if self.index > 0 {
            tables::LAST_COMMAND.put(rows, &LastCommandKey, &Counter(self.index));
        }
        self.position()
    }

    fn position(&self) -> Position {
        Position {
            epoch: self.row.epoch,
            tenure: self.row.tenure,
            index: self.index,
        }
    }
}

/// Begins an epoch whose number, object ids and indexes exceed those of `lost`. The clock raises all three too,
/// because SCM's record may be as old as this database.
pub fn begin_epoch(apply: &mut Apply<'_>, lost: &OmRecord) -> Result<()> {
    let (now_ms, seen) = (
        apply.time_ms().cast_unsigned(),
        lost.position.unwrap_or_default(),
    );
    let mut row = tables::EPOCH.get(apply, &EpochKey)?.unwrap_or_default();
    row.epoch = now_ms.max(row.epoch.max(seen.epoch).saturating_add(1));
    row.index_offset += above(apply.index.max(seen.index), now_ms) - apply.index;
    apply.put(tables::EPOCH, &EpochKey, &row);
    let next_id = above(first_unused_id(apply)?.max(lost.next_id), now_ms);
    apply.put(tables::NEXT_ID, &NextIdKey, &Counter(next_id));
    Ok(())
}

/// Returns the first value in a new epoch of a counter that is known to have reached `used`.
fn above(used: u64, now_ms: u64) -> u64 {
    clock_floor(now_ms).max(used.saturating_add(MARGIN))
}

fn clock_floor(now_ms: u64) -> u64 {
    let by_clock = now_ms
        .saturating_sub(CLOCK_ORIGIN_MS)
        .saturating_mul(IDS_PER_MS);
    // A wrong clock must not exhaust the ids.
    by_clock.min(ObjectId::LIMIT / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(tenure: u64, index: u64) -> Position {
        Position {
            epoch: 0,
            tenure,
            index,
        }
    }

    #[test]
    fn a_lost_position_stays_foreign_after_its_index_is_reached_again() {
        let mut past = TenuresRow::default();
        add_end(&mut past, at(1, 10));
        add_end(&mut past, at(3, 100));
        assert!(has_ended(&past, at(1, 10)) && has_ended(&past, at(3, 11)));
        assert!(!has_ended(&past, at(1, 11)) && !has_ended(&past, at(2, 11)));
    }

    #[test]
    fn forgotten_tenures_count_as_the_past() {
        let mut past = TenuresRow::default();
        (1..=1000).for_each(|n| add_end(&mut past, at(n, 10 * n)));
        assert_eq!(past.ends.len(), MAX_TENURES);
        assert!((1..=1000).all(|n| has_ended(&past, at(n, 10 * n))));
    }

    #[test]
    fn counters_grow_with_any_clock_and_keep_room() {
        let now = CLOCK_ORIGIN_MS + 1_000_000_000;
        assert!(above(5, now + 1000) > above(5, now) + 10_000);
        assert!(above(above(5, now), 0) > above(5, now));
        assert_eq!(above(5, u64::MAX), ObjectId::LIMIT / 2);
    }
}
