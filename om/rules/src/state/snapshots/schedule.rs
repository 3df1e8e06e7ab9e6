//! The slots and the retention of snapshot schedules (docs/design/snapshots.md). All periods count in UTC.

use std::cmp::Reverse;

use ozone_kv::Keys;
use ozone_om_schema::{BucketSettingKey, ChangeLogKey, SnapshotKey};
use ozone_proto::namespace::{BucketRow, Moment, SnapshotRow};
use ozone_proto::settings::{SettingKind, SnapshotSchedule, TypedSetting};

use crate::error::Result;
use crate::state::snapshots::holds;
use crate::state::usage::held;
use crate::store::rows::Rows;
use crate::tables;

/// The names of scheduled snapshots begin with this.
pub const PREFIX: &str = "auto-";
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The epoch is a Thursday, and periods count from the Monday before it.
const SINCE_MONDAY_MS: u64 = 3 * DAY_MS;

/// Keeps the newest snapshot of each of the last `count` periods that have one.
#[derive(Clone, Copy)]
pub struct Tier {
    pub period_ms: u64,
    pub count: u32,
}

impl Tier {
    fn start_of(self, time_ms: u64) -> u64 {
        let time_ms = time_ms.saturating_add(SINCE_MONDAY_MS);
        time_ms - time_ms % self.period_ms
    }
}

/// Returns the tiers that the schedule uses.
pub fn tiers(schedule: &SnapshotSchedule) -> impl Iterator<Item = Tier> {
    [
        (schedule.interval_ms, schedule.keep),
        (HOUR_MS, schedule.hourly),
        (DAY_MS, schedule.daily),
        (7 * DAY_MS, schedule.weekly),
    ]
    .into_iter()
    .filter(|(period_ms, count)| *period_ms > 0 && *count > 0)
    .map(|(period_ms, count)| Tier { period_ms, count })
}

/// Identifies the slot of a wall time. A slot ends with the period of any tier.
pub fn slot(schedule: &SnapshotSchedule, time_ms: u64) -> u64 {
    let starts = tiers(schedule).map(|tier| tier.start_of(time_ms));
    starts.max().unwrap_or(0)
}

/// Returns the wall time at which the slot of `time_ms` ends, or `u64::MAX`.
pub fn slot_end_ms(schedule: &SnapshotSchedule, time_ms: u64) -> u64 {
    let end = |tier: Tier| tier.start_of(time_ms).saturating_add(tier.period_ms) - SINCE_MONDAY_MS;
    tiers(schedule).map(end).min().unwrap_or(u64::MAX)
}

/// Selects the schedules of all buckets.
pub fn all() -> Keys<BucketSettingKey> {
    BucketSettingKey::of_kind(SettingKind::SnapshotSchedule)
}

pub fn find(rows: &impl Rows, key: &BucketSettingKey) -> Result<Option<SnapshotSchedule>> {
    let setting = tables::BUCKET_SETTING.get(rows, key)?;
    Ok(setting.as_ref().and_then(SnapshotSchedule::of).copied())
}

/// Returns the scheduled snapshots of a bucket, the newest first. The cluster's limit of snapshots bounds them.
pub fn taken(rows: &impl Rows, bucket: &BucketRow) -> Result<Vec<SnapshotRow>> {
    let names = Keys::starting_with(&SnapshotKey::new(&bucket.volume, &bucket.name, PREFIX));
    let found = tables::SNAPSHOT_INFO.scan(rows, &names, usize::MAX)?;
    let mut taken: Vec<_> = found.into_iter().map(|(_, row)| row).collect();
    taken.retain(|row| row.scheduled);
    taken.sort_by_key(|row| Reverse(row.index));
    Ok(taken)
}

/// Whether the bucket differs from its snapshot. The change log omits the root and noncurrent versions.
pub fn has_changed(rows: &impl Rows, bucket: &BucketRow, since: &SnapshotRow) -> Result<bool> {
    let changes = ChangeLogKey::since(bucket.id(), since.index + 1);
    Ok(bucket.inode != since.inode
        || held::snapshot_space(rows, bucket)? != since.referenced_bytes
        || !tables::CHANGE_LOG.scan_keys(rows, &changes, 1)?.is_empty())
}

/// Returns the names of the snapshots in [`taken`] that no tier and no hold keeps, the oldest first.
pub fn surplus(schedule: &SnapshotSchedule, taken: &[SnapshotRow], now: Moment) -> Vec<String> {
    let mut kept: Vec<_> = taken.iter().map(|row| holds::is_held(row, now)).collect();
    for tier in tiers(schedule) {
        let mut newest = Vec::from_iter(0..taken.len());
        newest.dedup_by_key(|at| tier.start_of(taken[*at].created_ms.cast_unsigned()));
        for at in newest.into_iter().take(tier.count as usize) {
            kept[at] = true;
        }
    }
    let surplus = taken.iter().zip(kept).filter(|(_, is_kept)| !is_kept);
    surplus.rev().map(|(row, _)| row.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONDAY_MS: u64 = 4 * DAY_MS;

    /// Takes and thins a snapshot in each of the hours since a Monday, and returns the hours that remain.
    fn remaining(schedule: SnapshotSchedule, hours: impl IntoIterator<Item = u64>) -> String {
        let mut taken = Vec::new();
        for hour in hours {
            let row = SnapshotRow {
                name: hour.to_string(),
                created_ms: (MONDAY_MS + hour * HOUR_MS).cast_signed(),
                ..Default::default()
            };
            taken.insert(0, row);
            let surplus = surplus(&schedule, &taken, Moment::default());
            taken.retain(|row| !surplus.contains(&row.name));
        }
        Vec::from_iter(taken.into_iter().map(|row| row.name)).join(" ")
    }

    #[test]
    fn each_tier_keeps_the_last_snapshot_of_its_periods_and_idle_periods_do_not_count() {
        let schedule = SnapshotSchedule {
            hourly: 3,
            daily: 3,
            weekly: 3,
            ..Default::default()
        };
        assert_eq!(remaining(schedule, 0..=606), "606 605 604 599 575 503 335");
        assert_eq!(remaining(schedule, [1, 2, 3, 90_000]), "90000 3 2");
    }

    #[test]
    fn a_slot_ends_with_the_period_of_any_tier() {
        let schedule = SnapshotSchedule {
            interval_ms: 7 * HOUR_MS,
            keep: 1,
            daily: 1,
            ..Default::default()
        };
        let mut hours = Vec::from_iter(0..30);
        hours.dedup_by_key(|hour| slot(&schedule, MONDAY_MS + *hour * HOUR_MS));
        assert_eq!(hours, [0, 7, 14, 21, 24, 28]);
    }
}
