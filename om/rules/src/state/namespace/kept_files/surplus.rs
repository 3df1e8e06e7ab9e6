//! Selects the entries that must go: those that have expired, and the oldest where live files need their room.

use std::time::Duration;

use ozone_kv::{EncodeKey, KeyCodec};
use ozone_om_schema::{FileId, InodeKey, KeptAgeKey, KeptFileKey, KeptUsageKey};
use ozone_proto::ids::{ObjectId, VolumeId};
use ozone_proto::namespace::{
    Amount, BucketRow, DirRef, DropKeptFiles, GaveWay, OrphanRow, Shortage,
};

use super::losses;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::state::usage::{kept, limits, unlinked, users};
use crate::store::rows::Rows;
use crate::tables;

/// Most entries of one bucket.
pub const MAX_PER_BUCKET: u64 = 1_000_000;
/// Most entries that one command removes.
pub const PAGE: usize = 500;
/// The record of a bucket counts the files that have given way until none has for this long.
pub const EPISODE: Duration = Duration::from_secs(24 * 3600);

/// Returns the root of the bucket of a scope, unless the scope is empty.
fn root_of(rows: &impl Rows, scope: FileId) -> Result<Option<DirRef>> {
    let usage = tables::KEPT_USAGE.get(rows, &KeptUsageKey::new(scope))?;
    Ok(usage.map(|it| DirRef::root(VolumeId(it.volume_id), scope.bucket)))
}

fn request(keys: impl IntoIterator<Item = KeptFileKey>, shortage: Shortage) -> DropKeptFiles {
    DropKeptFiles {
        keys: keys.into_iter().map(|it| it.encode().into()).collect(),
        shortage: shortage.into(),
    }
}

/// Returns a page of the entries of a bucket that were deleted up to `cutoff_ms`, and the time of the next, if it has read that.
pub fn expired(
    rows: &impl Rows,
    scope: FileId,
    cutoff_ms: i64,
) -> Result<(DropKeptFiles, Option<i64>)> {
    let (mut keys, mut next) = (Vec::new(), None);
    // Usually the first is too young.
    for limit in [1, PAGE - 1] {
        let rest = KeptAgeKey::in_scope(scope).after(keys.last().map(|(age, _)| age));
        for (age, key) in tables::KEPT_AGE.scan(rows, &rest, limit)? {
            let entry = tables::KEPT_FILE.get(rows, &key)?.unwrap_or_default();
            if entry.deleted_ms > cutoff_ms {
                next = Some(entry.deleted_ms);
                break;
            }
            keys.push((age, key));
        }
        if next.is_some() {
            break;
        }
    }
    Ok((
        request(keys.into_iter().map(|(_, key)| key), Shortage::None),
        next,
    ))
}

/// Returns a page of the oldest entries of the `scopes` that free `excess`, and the amount that they free.
/// `space_of` returns the space that the end of one further file frees.
pub fn oldest(
    rows: &impl Rows,
    scopes: &[FileId],
    excess: Amount,
    shortage: Shortage,
    mut space_of: impl FnMut(&OrphanRow) -> Result<u64>,
) -> Result<(DropKeptFiles, Amount)> {
    let mut all = Vec::new();
    for scope in scopes {
        all.extend(tables::KEPT_AGE.scan(rows, &KeptAgeKey::in_scope(*scope), PAGE)?);
        all.sort_by_key(|(age, _)| (age.index, age.rank));
        all.truncate(PAGE);
    }
    let (mut keys, mut freed) = (Vec::new(), Amount::default());
    for (age, key) in all {
        if freed.covers(excess) {
            break;
        }
        let entry = tables::KEPT_FILE.get(rows, &key)?;
        if let Some((entry, root)) = entry.zip(root_of(rows, age.scope)?) {
            let orphan =
                tables::ORPHAN.get(rows, &InodeKey::of(&root, ObjectId(entry.object_id)))?;
            let space = orphan.as_ref().map_or(Ok(0), &mut space_of)?;
            freed = freed + Amount { space, names: 1 };
            keys.push(key);
        }
    }
    Ok((request(keys, shortage), freed))
}

/// Returns the scope of a whole bucket.
pub fn scope_of(bucket: &BucketRow) -> FileId {
    FileId::new(bucket.id(), bucket.id().root())
}

/// Returns a page of the oldest entries that take `scope` in `bucket` beyond a quota, or beyond [`MAX_PER_BUCKET`].
pub fn beyond_limits(
    rows: &impl Rows,
    bucket: &BucketRow,
    scope: FileId,
) -> Result<Option<DropKeptFiles>> {
    let mut bounds = Vec::new();
    if scope == scope_of(bucket) {
        let most = Amount {
            space: u64::MAX,
            names: MAX_PER_BUCKET,
        };
        bounds.push((vec![scope], most, Shortage::Count));
        for limit in limits::of_bucket(rows, bucket)? {
            let user = users::limited(rows, &bucket.owner)?.filter(|_| limit.kind == "user");
            let scopes = match user {
                Some(user) => users::charged(rows, &user)?.iter().map(scope_of).collect(),
                None => vec![scope],
            };
            // A held snapshot may have the kept files too, and their end would not free its space.
            let used = bucket.usage().amount() + limit.beside() - limit.held_in_all();
            let free = limit.quota.free(used);
            bounds.push((scopes, free, Shortage::Quota));
        }
    } else if let Some(row) =
        namespace::directory_location(rows, VolumeId(bucket.volume_id), scope.bucket, scope.object)?
    {
        let used =
            row.usage.unwrap_or_default().amount() + unlinked::below(rows, bucket, scope.object.0)?;
        bounds.push((
            vec![scope],
            row.quota.unwrap_or_default().free(used),
            Shortage::Quota,
        ));
    }
    for (scopes, free, shortage) in bounds {
        let mut taken = Amount::default();
        for scope in &scopes {
            taken = taken + kept::below(rows, scope.bucket, scope.object.0)?;
        }
        if !free.covers(taken) {
            let charged = |orphan: &OrphanRow| Ok(kept::space_of(orphan));
            let (page, _) = oldest(rows, &scopes, taken - free, shortage, charged)?;
            return Ok(Some(page));
        }
    }
    Ok(None)
}

/// Removes the entries that still exist, and records in their buckets if they have given way.
pub fn remove(apply: &mut Apply<'_>, request: &DropKeptFiles) -> Result<()> {
    let keys = request
        .keys
        .iter()
        .filter_map(|it| KeptFileKey::decode(it).ok());
    for keys in Vec::from_iter(keys).chunk_by(|a, b| a.bucket == b.bucket) {
        let id = keys[0].bucket;
        let Some(root) = root_of(apply, FileId::new(id, id.root()))? else {
            continue;
        };
        let before = kept::of_bucket(apply, id)?.names;
        let mut lost = Vec::new();
        for key in keys {
            lost.extend(losses::of_entry(apply, &root, key)?);
            super::purge(apply, &root, key)?;
        }
        let left = kept::of_bucket(apply, id)?.names;
        let is_early = request.shortage() != Shortage::None;
        // A deletion that is still running can lose all its first names to a shortage.
        if is_early || left > 0 {
            losses::add(apply, &root, lost)?;
        }
        if is_early && left < before {
            record(apply, &root, before - left, request.shortage())?;
        }
    }
    Ok(())
}

/// Records for the doctor that the bucket of `dir` lacks `count` further files that it should have kept.
pub fn record(apply: &mut Apply<'_>, dir: &DirRef, count: u64, shortage: Shortage) -> Result<()> {
    if let Some(mut bucket) = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())? {
        let earlier = recent(&bucket, apply.time_ms()).map_or(0, |it| it.count);
        bucket.gave_way = Some(GaveWay {
            count: earlier + count,
            last_ms: apply.time_ms(),
            shortage: shortage.into(),
        });
        apply.put_bucket(&bucket);
    }
    Ok(())
}

/// Returns the record of the files that have given way in a bucket, unless its [`EPISODE`] has ended at `now_ms`.
pub fn recent(bucket: &BucketRow, now_ms: i64) -> Option<GaveWay> {
    let is_recent = |it: &GaveWay| u128::from(now_ms.abs_diff(it.last_ms)) < EPISODE.as_millis();
    bucket.gave_way.filter(is_recent)
}
