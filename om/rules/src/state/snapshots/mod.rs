//! Snapshots of buckets. One command creates a snapshot, as a hard-linked checkpoint of the whole database.
//!
//! Example: file F gets block B at the log index 100, snapshots follow at 200 and 300, and F is removed at 350. Both
//! checkpoints still have F, so its purge records the reference to B under the newest of them, 300. B is freed only
//! after both snapshots are deleted, in either order.
//!
//! The log index of that command identifies the snapshot in its bucket. It contains the effects of all earlier commands. The live
//! database tracks the blocks that only snapshots still reference ([`crate::state::content::block_refs`]), and the
//! changes since each snapshot ([`change_log`]).

pub mod change_log;
pub mod changes;
pub mod departures;
pub mod diff;
pub mod freed_space;
pub mod holds;
pub mod reads;
pub mod schedule;
pub mod span;

use std::time::Duration;

use ozone_common::names;
use ozone_kv::Keys;
use ozone_om_schema::{Counter, NewestFirst, SnapshotCountKey, SnapshotIndexKey, SnapshotKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::{SnapshotInfo, SnapshotStatusProto, Status};

use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::checkpoints::id;
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::store::rows::Rows;
use crate::tables;

/// The snapshot configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Whether snapshots may be created.
    pub enabled: bool,
    /// Maximum number of snapshots of each bucket.
    pub limit: u64,
    /// The longest dated hold of a caller that is no administrator.
    pub max_hold: Duration,
    pub rename_allowed: bool,
    /// Maximum number of diff entries in one reply.
    pub diff_page: usize,
    /// The time after which clients should ask for the report of a running diff.
    pub diff_wait_ms: i64,
}

impl Settings {
    /// Refuses with `FEATURE_NOT_ENABLED` unless snapshots may be created.
    pub fn check_enabled(&self) -> Result<()> {
        if self.enabled {
            return Ok(());
        }
        let message = "snapshots are switched off: set ozone.filesystem.snapshot.enabled to true";
        Err(OmError::refused(Status::FeatureNotEnabled, message))
    }
}

/// Name of the directory in a bucket's root that shows its snapshots.
pub const DIRECTORY: &str = ".snapshot";
/// `DirRef.snapshot` of [`DIRECTORY`].
pub const LIST: u64 = u64::MAX;

/// Looks up a snapshot by name, following bucket links. Fails with `FILE_NOT_FOUND`.
pub fn find(rows: &impl Rows, volume: &str, bucket: &str, name: &str) -> Result<SnapshotRow> {
    let found = tables::SNAPSHOT_INFO.get(rows, &SnapshotKey::new(volume, bucket, name))?;
    if let Some(row) = found {
        return Ok(row);
    }
    let real = namespace::bucket(rows, volume, bucket)?;
    if (real.volume.as_str(), real.name.as_str()) != (volume, bucket) {
        return find(rows, &real.volume, &real.name, name);
    }
    Err(no_such(&format!("{volume}/{bucket}/{DIRECTORY}/{name}")))
}

fn no_such(path: &str) -> OmError {
    let message = format!("Snapshot '{path}' is not found.");
    OmError::refused(Status::FileNotFound, message)
}

/// Looks up a snapshot by bucket id and index. Fails with `FILE_NOT_FOUND`.
pub fn at(rows: &impl Rows, bucket: BucketId, index: u64) -> Result<SnapshotRow> {
    let key = tables::SNAPSHOT.get(rows, &SnapshotIndexKey::new(bucket, NewestFirst(index)))?;
    let row = match key {
        Some(key) => tables::SNAPSHOT_INFO.get(rows, &key)?,
        None => None,
    };
    row.ok_or_else(|| no_such(&index.to_string()))
}

/// Returns the index of the bucket's newest snapshot before the log index `index`.
pub fn newest_before(rows: &impl Rows, bucket: BucketId, index: u64) -> Result<Option<u64>> {
    let older = SnapshotIndexKey::in_bucket(bucket)
        .after(&SnapshotIndexKey::new(bucket, NewestFirst(index)));
    let found = tables::SNAPSHOT.scan_keys(rows, &older, 1)?;
    Ok(found.first().map(|key| key.index.0))
}

/// Returns the index of the bucket's oldest snapshot after the log index `index`.
pub fn oldest_after(rows: &impl Rows, bucket: BucketId, index: u64) -> Result<Option<u64>> {
    let next = SnapshotIndexKey::new(bucket, NewestFirst(index.saturating_add(1)));
    let found = tables::SNAPSHOT.scan_back(rows, &SnapshotIndexKey::in_bucket(bucket), &next, 1)?;
    Ok(found.first().map(|(key, _)| key.index.0))
}

/// Returns the number of snapshots in all buckets. Counts the rows if the database has no counter yet.
pub fn count(rows: &impl Rows) -> Result<u64> {
    match tables::SNAPSHOT_COUNT.get(rows, &SnapshotCountKey)? {
        Some(Counter(count)) => Ok(count),
        None => Ok(tables::SNAPSHOT.scan(rows, &Keys::all(), usize::MAX)?.len() as u64),
    }
}

/// Returns the most snapshots of one bucket while the cluster has `total`. Most of the cluster's room is for
/// buckets with few, so that the buckets of a user with a quota cannot fill it.
fn allowance(limit: u64, total: u64, layout: LayoutVersion) -> u64 {
    /// The default limit. A lower one does not shrink the cluster's room.
    const USUAL: u64 = 10_000;
    const FEW: u64 = 100;
    match total / limit.max(USUAL) {
        0..2 => limit,
        2..4 => limit.min(FEW),
        4..10 if layout.has(Feature::SharedCheckpoints) => limit.min(FEW),
        _ => 0,
    }
}

/// Returns the number of snapshots that forbids a further one in the bucket: its own, or that of the cluster.
pub fn count_at_limit(apply: &Apply<'_>, bucket: BucketId, limit: u64) -> Result<Option<u64>> {
    let total = count(apply)?;
    if total < limit {
        return Ok(None);
    }
    let keys = SnapshotIndexKey::in_bucket(bucket);
    let own = tables::SNAPSHOT.scan_keys(apply, &keys, usize::MAX)?.len() as u64;
    let shown = if own < limit { total } else { own };
    Ok((own >= allowance(limit, total, apply.command.layout)).then_some(shown))
}

/// Stores the row of a snapshot under its name.
pub fn store(apply: &mut Apply<'_>, row: &SnapshotRow) {
    let key = SnapshotKey::new(&row.volume, &row.bucket, &row.name);
    apply.put(tables::SNAPSHOT_INFO, &key, row);
}

/// Stores the number of snapshots.
pub fn set_count(apply: &mut Apply<'_>, count: u64) {
    apply.put(tables::SNAPSHOT_COUNT, &SnapshotCountKey, &Counter(count));
}

/// Whether the bucket has any snapshot.
pub fn any(rows: &impl Rows, bucket: BucketId) -> Result<bool> {
    tables::SNAPSHOT.any(rows, &SnapshotIndexKey::in_bucket(bucket))
}

/// Refuses names that a snapshot cannot have.
pub fn check_name(name: &str) -> Result<()> {
    names::validate_snapshot_name(name).map_err(|error| {
        let message = format!("Invalid snapshot name: {name}: {error}");
        OmError::refused(Status::InvalidSnapshotError, message)
    })
}

/// Refuses a name that another snapshot of the bucket has.
pub fn check_free(rows: &impl Rows, key: &SnapshotKey, name: &str) -> Result<()> {
    if !tables::SNAPSHOT_INFO.contains(rows, key)? {
        return Ok(());
    }
    let message =
        format!("Snapshot {name} already exists: choose another name, or delete it first");
    Err(OmError::refused(Status::FileAlreadyExists, message))
}

/// Converts a row to the protocol message, with an exclusive size of 0.
pub fn info(row: &SnapshotRow) -> SnapshotInfo {
    let id = id(row);
    let (high, low) = id.as_u64_pair();
    let time = |ms: i64| u64::try_from(ms).unwrap_or(0);
    let status = match row.deleted_ms {
        0 => SnapshotStatusProto::SnapshotActive,
        _ => SnapshotStatusProto::SnapshotDeleted,
    };
    SnapshotInfo {
        snapshot_id: Some(ozone_proto::hdds::Uuid {
            most_sig_bits: high.cast_signed(),
            least_sig_bits: low.cast_signed(),
        }),
        name: Some(row.name.clone()),
        volume_name: Some(row.volume.clone()),
        bucket_name: Some(row.bucket.clone()),
        snapshot_status: Some(status.into()),
        creation_time: Some(time(row.created_ms)),
        deletion_time: Some(time(row.deleted_ms)).filter(|at| *at != 0),
        snapshot_path: Some(format!("{}/{}", row.volume, row.bucket)),
        checkpoint_dir: Some(format!("-{id}")),
        referenced_size: Some(row.size.unwrap_or(row.referenced_bytes)),
        referenced_replicated_size: Some(row.referenced_bytes),
        exclusive_size: Some(0),
        exclusive_replicated_size: Some(0),
        holds: row.holds.clone(),
        scheduled: row.scheduled.then_some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_room_of_a_cluster_is_for_buckets_with_few_snapshots() {
        let most = |limit, total| allowance(limit, total, LayoutVersion::CURRENT);
        let totals = [19_999, 20_000, 99_999, 100_000];
        assert_eq!(totals.map(|it| most(10_000, it)), [10_000, 100, 100, 0]);
        assert_eq!(totals.map(|it| most(8, it)), [8, 8, 8, 0]);
        assert_eq!(most(30_000, 40_000), 30_000);
        assert_eq!(allowance(10_000, 40_000, LayoutVersion::FIRST), 0);
    }
}
