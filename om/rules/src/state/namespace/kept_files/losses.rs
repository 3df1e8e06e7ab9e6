//! Remembers the deleted names that a bucket has lost, so that an undelete can tell that its tree is incomplete.
//!
//! A bucket has one row, which lists a few names exactly. Beyond [`MAX_RANGES`], neighbouring names merge into ranges, so a
//! listing may report a loss that was another directory's, but never misses one.

use ozone_om_schema::{KeptFileKey, KeptLossKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{DirRef, KeptLossRow, LostNames};

use crate::error::{Result, unless_refused};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Most ranges of one bucket.
pub const MAX_RANGES: usize = 32;
/// A range outlasts the bucket's retention by this time, because the rest of its deletion expires a little later.
const GRACE_MS: u64 = 3_600_000;

/// Returns the ranges of a bucket, sorted by their first paths.
pub fn of_bucket(rows: &impl Rows, bucket: BucketId) -> Result<Vec<LostNames>> {
    let row = tables::KEPT_LOSS.get(rows, &KeptLossKey::new(bucket))?;
    Ok(row.unwrap_or_default().ranges)
}

/// Removes the row of a bucket that has no incomplete tree any more.
pub fn forget(apply: &mut Apply<'_>, bucket: BucketId) -> Result<()> {
    if tables::KEPT_LOSS.contains(apply, &KeptLossKey::new(bucket))? {
        apply.delete(tables::KEPT_LOSS, &KeptLossKey::new(bucket));
    }
    Ok(())
}

pub(super) fn one(path: Vec<u8>, deleted_ms: i64, owner: String) -> LostNames {
    let first = bytes::Bytes::from(path);
    LostNames {
        last: first.clone(),
        first,
        count: 1,
        deleted_ms,
        owner,
    }
}

/// Returns the loss of a tree once the entry `key` is gone. A tree gets only the newest entry of a path, and no replaced file.
pub(super) fn of_entry(
    rows: &impl Rows,
    root: &DirRef,
    key: &KeptFileKey,
) -> Result<Option<LostNames>> {
    let newest = tables::KEPT_FILE.scan(rows, &KeptFileKey::of_path(root, &key.path.0), 1)?;
    let Some((_, entry)) = newest
        .first()
        .filter(|it| it.0 == *key && !it.1.is_replaced)
    else {
        return Ok(None);
    };
    let row = unless_refused(super::inode(rows, root, entry))?.unwrap_or_default();
    Ok(Some(one(key.path.0.clone(), entry.deleted_ms, row.owner)))
}

/// Adds `lost` to the ranges of the bucket of `dir`, unless that bucket keeps no files.
pub(super) fn add(apply: &mut Apply<'_>, dir: &DirRef, lost: Vec<LostNames>) -> Result<()> {
    if lost.is_empty() || !apply.command.layout.has(Feature::KeptLosses) {
        return Ok(());
    }
    let bucket = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())?;
    let Some(setting) = bucket.and_then(|it| it.undelete) else {
        return Ok(());
    };
    let lifetime_ms = setting.retention_ms.saturating_add(GRACE_MS);
    let cutoff_ms = apply.time_ms().saturating_sub_unsigned(lifetime_ms);
    let mut ranges = of_bucket(apply, dir.bucket())?;
    ranges.retain(|it| it.deleted_ms >= cutoff_ms);
    ranges.extend(lost);
    let row = KeptLossRow {
        ranges: bounded(ranges),
    };
    apply.put(tables::KEPT_LOSS, &KeptLossKey::new(dir.bucket()), &row);
    Ok(())
}

/// Sorts the ranges, and merges the neighbours with the longest common prefixes until at most [`MAX_RANGES`] are left.
fn bounded(mut ranges: Vec<LostNames>) -> Vec<LostNames> {
    ranges.sort_by(|a, b| a.first.cmp(&b.first));
    let common = |at: &usize| {
        let pairs = ranges[at - 1].last.iter().zip(&ranges[*at].first);
        pairs.take_while(|(a, b)| a == b).count()
    };
    let mut starts = Vec::from_iter(1..ranges.len());
    starts.sort_by_cached_key(common);
    starts.truncate(MAX_RANGES - 1);
    let mut merged: Vec<LostNames> = Vec::new();
    for (at, range) in ranges.into_iter().enumerate() {
        match merged.last_mut().filter(|_| !starts.contains(&at)) {
            None => merged.push(range),
            Some(sum) => {
                sum.count = sum.count.saturating_add(range.count);
                sum.deleted_ms = sum.deleted_ms.max(range.deleted_ms);
                if sum.owner != range.owner {
                    sum.owner.clear();
                }
                if sum.last < range.last {
                    sum.last = range.last;
                }
            }
        }
    }
    merged
}
