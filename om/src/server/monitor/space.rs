//! Quotas that are nearly used up, and space that only snapshots or old uploads hold. Each scan has a bound.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::monitor::{
    AbandonedDrafts, ConversionReport, DroppedKeptFiles, QuotaReport, SnapshotSpace, StaleUploads,
};
use ozone_proto::namespace::{Amount, BucketRow, SnapshotRow};

use super::millis;
use crate::error::Result;
use crate::state::clock;
use crate::state::namespace::{self, kept_files};
use crate::state::snapshots::holds;
use crate::state::usage::held;
use crate::store::rows::Rows;
use crate::tables;

/// Rows that one scan reads at most.
pub(super) const MAX_ROWS: usize = 100_000;
/// Entries of one kind in a report.
pub(super) const MAX_REPORTED: usize = 100;
/// Drafts of one bucket that a report names.
const NAMED_DRAFTS: usize = 3;
const REPORTED_QUOTA_PERCENT: u128 = 90;

/// Returns the amount that the quota of a bucket counts.
pub(super) fn charged(rows: &impl Rows, bucket: &BucketRow) -> Result<Amount> {
    let held = match bucket.quota().space {
        Some(_) => held::beyond_usage(rows, bucket)?.space,
        None => 0,
    };
    Ok(Amount {
        space: bucket.used_bytes + held,
        names: bucket.used_namespace,
    })
}

pub(super) fn quotas(rows: &impl Rows) -> Result<Vec<QuotaReport>> {
    let mut reports = Vec::new();
    for (key, value) in tables::BUCKET.scan_encoded(rows, &Keys::all(), MAX_ROWS)? {
        let bucket = tables::BUCKET.decode(&value)?;
        let (used, quota) = (charged(rows, &bucket)?, bucket.quota());
        for (of_names, used, limit) in [
            (false, used.space, quota.space),
            (true, used.names, quota.names),
        ] {
            let limit = limit.filter(|limit| {
                u128::from(used) * 100 >= u128::from(*limit) * REPORTED_QUOTA_PERCENT
            });
            reports.extend(limit.map(|limit| QuotaReport {
                bucket: key.to_string(),
                of_names,
                used,
                limit,
            }));
        }
    }
    reports.truncate(MAX_REPORTED);
    Ok(reports)
}

/// Returns the buckets with data that awaits conversion: those that fail, and then those with the most.
pub(super) fn conversions(rows: &impl Rows) -> Result<Vec<ConversionReport>> {
    let all = tables::CONVERSION.scan(rows, &Keys::all(), MAX_ROWS)?;
    let mut busy: Vec<_> = all
        .into_iter()
        .filter_map(|(key, row)| Some((key.bucket, row.conversion?)))
        .collect();
    busy.sort_by_key(|(_, it)| {
        (
            it.failure.is_empty(),
            std::cmp::Reverse(it.pending.iter().map(|it| it.bytes).max()),
        )
    });
    let mut reports = Vec::new();
    for (id, conversion) in busy.into_iter().take(MAX_REPORTED) {
        let location = namespace::locations::get(rows, id.root(), BucketId::NONE)?;
        if let Some(dir) = location.and_then(|it| it.dir)
            && let Some(bucket) = namespace::bucket_by_id(rows, dir.volume(), id)?
        {
            reports.push(ConversionReport {
                bucket: format!("/{}/{}", bucket.volume, bucket.name),
                conversion: Some(conversion),
            });
        }
    }
    Ok(reports)
}

/// A reference that only snapshots hold: the index of the newest of them, its birth, and its bytes.
type Held = (u64, u64, u64);

/// Counts each byte with the replication of its bucket.
pub(super) fn snapshots(rows: &impl Rows, default: Redundancy) -> Result<Vec<SnapshotSpace>> {
    let mut by_bucket = BTreeMap::<BucketId, Vec<Held>>::new();
    for (key, row) in tables::SNAPSHOT_BLOCK.scan(rows, &Keys::all(), MAX_ROWS)? {
        by_bucket
            .entry(key.bucket)
            .or_default()
            .push((key.snapshot, key.birth, row.bytes));
    }
    if by_bucket.is_empty() {
        return Ok(Vec::new());
    }
    let mut live = BTreeMap::<BucketId, BTreeMap<u64, SnapshotRow>>::new();
    for (_, row) in tables::SNAPSHOT_INFO.scan(rows, &Keys::all(), MAX_ROWS)? {
        live.entry(BucketId(row.bucket_id))
            .or_default()
            .insert(row.index, row);
    }
    let mut reports = Vec::new();
    for (id, mut held) in by_bucket {
        let all = live.remove(&id).unwrap_or_default();
        // The references of a deleted snapshot stay until it is reclaimed.
        held.retain(|held| holders(&all, held).next().is_some());
        let Some((largest, exclusive)) = largest(&all, &held) else {
            continue;
        };
        let bucket = namespace::bucket_entry(rows, &largest.volume, &largest.bucket)?;
        debug_assert_eq!(bucket.id(), id);
        let redundancy = bucket
            .replication
            .map_or(default, |it| Redundancy::of_row(Some(it)));
        let bytes = held
            .iter()
            .fold(0, |sum: u64, (.., bytes)| sum.saturating_add(*bytes));
        reports.push(SnapshotSpace {
            bucket: format!("/{}/{}", largest.volume, largest.bucket),
            bytes: redundancy.stored_bytes(bytes),
            largest: largest.name.clone(),
            largest_is_held: holds::is_held(largest, clock::last_tick(rows)?),
            largest_bytes: redundancy.stored_bytes(exclusive),
        });
    }
    reports.sort_by_key(|report| std::cmp::Reverse(report.bytes));
    reports.truncate(MAX_REPORTED);
    Ok(reports)
}

/// Returns the indexes of the snapshots that hold a reference, the oldest first.
fn holders(
    all: &BTreeMap<u64, SnapshotRow>,
    (newest, birth, _): &Held,
) -> impl Iterator<Item = u64> {
    let later = all
        .range(birth.saturating_add(1)..)
        .map(|(index, _)| *index);
    later.take_while(move |index| index <= newest)
}

/// Returns the snapshot that alone holds the most bytes, and these. If all bytes are shared, it is the oldest holder.
fn largest<'a>(
    all: &'a BTreeMap<u64, SnapshotRow>,
    held: &[Held],
) -> Option<(&'a SnapshotRow, u64)> {
    let mut exclusive = BTreeMap::<u64, u64>::new();
    for reference @ (.., bytes) in held {
        let mut holders = holders(all, reference);
        let sum = exclusive.entry(holders.next()?).or_default();
        if holders.next().is_none() {
            *sum = sum.saturating_add(*bytes);
        }
    }
    let (index, bytes) = exclusive
        .into_iter()
        .rev()
        .max_by_key(|(_, bytes)| *bytes)?;
    Some((all.get(&index)?, bytes))
}

pub(super) fn abandoned_drafts(rows: &impl Rows) -> Result<Vec<AbandonedDrafts>> {
    let all = tables::KEPT_DRAFT.scan(rows, &Keys::all(), MAX_ROWS)?;
    let mut reports = Vec::new();
    for drafts in all
        .chunk_by(|a, b| a.0.bucket == b.0.bucket)
        .take(MAX_REPORTED)
    {
        let (key, kept) = &drafts[0];
        let bucket = namespace::bucket_by_id(rows, VolumeId(kept.volume_id), key.bucket)?;
        let keys = drafts
            .iter()
            .map(|(key, _)| String::from_utf8_lossy(&key.name.0).into_owned());
        reports.extend(bucket.map(|bucket| AbandonedDrafts {
            bucket: format!("/{}/{}", bucket.volume, bucket.name),
            count: drafts.len() as u64,
            set_aside: drafts.iter().filter(|(_, it)| it.is_set_aside).count() as u64,
            keys: keys.take(NAMED_DRAFTS).collect(),
        }));
    }
    Ok(reports)
}

pub(super) fn dropped_kept_files(rows: &impl Rows, now_ms: u64) -> Result<Vec<DroppedKeptFiles>> {
    let mut reports = Vec::new();
    for (_, value) in tables::BUCKET.scan_encoded(rows, &Keys::all(), MAX_ROWS)? {
        let bucket = tables::BUCKET.decode(&value)?;
        let gave_way = kept_files::surplus::recent(&bucket, now_ms.cast_signed());
        if gave_way.is_some() && bucket.undelete.is_some() && reports.len() < MAX_REPORTED {
            let bucket = format!("/{}/{}", bucket.volume, bucket.name);
            reports.push(DroppedKeptFiles { bucket, gave_way });
        }
    }
    Ok(reports)
}

pub(super) fn stale_uploads(
    rows: &impl Rows,
    now_ms: u64,
    stale_age: Duration,
) -> Result<Vec<StaleUploads>> {
    let mut by_bucket = BTreeMap::<String, (u64, u64)>::new();
    for (_, value) in tables::MULTIPART_INFO.scan_encoded(rows, &Keys::all(), MAX_ROWS)? {
        let upload = tables::MULTIPART_INFO.decode(&value)?;
        let age_ms = now_ms.saturating_sub(upload.created_ms.unsigned_abs());
        if age_ms >= millis(stale_age) {
            let (count, oldest) = by_bucket
                .entry(format!("/{}/{}", upload.volume, upload.bucket))
                .or_default();
            (*count, *oldest) = (*count + 1, age_ms.max(*oldest));
        }
    }
    let report = |(bucket, (count, oldest_age_ms))| StaleUploads {
        bucket,
        count,
        oldest_age_ms,
    };
    Ok(by_bucket
        .into_iter()
        .take(MAX_REPORTED)
        .map(report)
        .collect())
}
