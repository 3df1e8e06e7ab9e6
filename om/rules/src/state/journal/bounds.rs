//! The limits of a journal's age and size.

use std::ops::RangeInclusive;
use std::time::Duration;

use ozone_kv::Keys;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BucketRow, DirRef};
use ozone_proto::settings::Journal;

use super::former;
use super::head::Head;
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

const AGES_MS: RangeInclusive<u64> = 1000..=366 * 86_400_000;
/// No quota counts these bytes. The smallest journal holds several of the largest entries.
const SIZES: RangeInclusive<u64> = 64 << 10..=1 << 30;
/// Most rows that the deletion of a bucket removes at once.
const MAX_FORGOTTEN: usize = 1000;

/// Whether the changes of a bucket are recorded.
pub fn is_on(bucket: &BucketRow) -> bool {
    !Journal::in_effect(bucket.journal, bucket.id().is_gdpr()).is_off
}

fn set_limits(head: &mut Head, setting: Option<Journal>) {
    let limits = Journal::in_effect(setting, head.bucket.is_gdpr());
    (head.row.max_age_ms, head.row.max_bytes) = match limits.is_off {
        true => (0, 0),
        false => (limits.max_age_ms, limits.max_bytes),
    };
}

/// Returns the journal of the bucket of `dir`, if it takes entries. That of a clone begins when the clone is complete.
pub(super) fn open(rows: &impl Rows, dir: &DirRef) -> Result<Option<Head>> {
    let mut head = Head::find(rows, dir.bucket())?;
    if head.is_none()
        && let Some(bucket) = namespace::bucket_by_id(rows, dir.volume(), dir.bucket())?
        && !bucket.hidden
    {
        set_limits(head.insert(Head::new(dir.bucket())), bucket.journal);
    }
    Ok(head.filter(Head::is_on))
}

/// Whether the journal of the bucket of `dir` takes entries.
pub fn is_recording(rows: &impl Rows, dir: &DirRef) -> Result<bool> {
    Ok(open(rows, dir)?.is_some())
}

/// Precedes a change of the setting of `bucket`, or refuses it.
pub fn configure(apply: &mut Apply<'_>, bucket: &BucketRow, new: Option<&Journal>) -> Result<()> {
    let limits = Journal::in_effect(new.copied(), bucket.id().is_gdpr());
    if !AGES_MS.contains(&limits.max_age_ms) || !SIZES.contains(&limits.max_bytes) {
        return Err(refuse::invalid(
            "choose an age of 1 second to 366 days for the journal, and a size of 64 KiB to 1 GiB",
        ));
    }
    let mut head = match Head::find(apply, bucket.id())? {
        Some(head) => head,
        None if bucket.hidden => return Ok(()),
        None => Head::new(bucket.id()),
    };
    if is_on(bucket) == limits.is_off {
        head.interrupt(apply.index);
    }
    set_limits(&mut head, new.copied());
    head.store(apply);
    Ok(())
}

/// Ends the journal of a bucket that is being deleted.
pub fn forget(apply: &mut Apply<'_>, bucket: BucketId) -> Result<()> {
    if let Some(mut head) = Head::find(apply, bucket)? {
        (head.row.is_deleted, head.row.max_bytes) = (true, 0);
        head.sweep(apply, MAX_FORGOTTEN, |_| true)?;
        former::sweep(apply, &mut head, MAX_FORGOTTEN)?;
        head.sweep_names(apply, MAX_FORGOTTEN, |_| true)?;
        head.store(apply);
    }
    Ok(())
}

/// A journal that may have rows to remove.
#[derive(Debug, Clone, Copy)]
pub struct Due {
    pub bucket: BucketId,
    pub max_age: Duration,
    /// The time from which that age counts for its next row, or `None` if rows must go regardless of their age.
    pub oldest_ms: Option<i64>,
}

/// Returns up to `limit` journals that are due at the wall time `now_ms`. Reads no others.
pub fn due(rows: &impl Rows, now_ms: u64, limit: usize) -> Result<Vec<Due>> {
    let mut found = Vec::new();
    let queue = tables::BUCKET_JOURNAL_DUE.scan_keys(rows, &Keys::all(), limit)?;
    for key in queue.into_iter().take_while(|key| key.due_ms <= now_ms) {
        found.extend(Head::find(rows, key.bucket)?.map(|head| Due {
            bucket: key.bucket,
            max_age: Duration::from_millis(head.row.max_age_ms),
            oldest_ms: head.oldest_ms().filter(|_| !head.is_overdue()),
        }));
    }
    Ok(found)
}

/// Removes the surplus of a journal, and its entries up to `cutoff_ms`, within the row budget `left`.
pub fn trim(
    apply: &mut Apply<'_>,
    bucket: BucketId,
    cutoff_ms: i64,
    left: &mut usize,
) -> Result<()> {
    if *left > 0
        && let Some(mut head) = Head::find(apply, bucket)?
    {
        // The owner may have raised the age since the leader has read it.
        let cutoff_ms = cutoff_ms.min(apply.time_ms() - head.row.max_age_ms.cast_signed());
        let is_due = |head: &Head| {
            head.has_surplus()
                || head.pins_too_many_directories()
                || head.row.oldest_ms <= cutoff_ms
        };
        while *left > 0 {
            *left -= head.sweep(apply, *left, is_due)?;
            match former::sweep(apply, &mut head, *left)? {
                0 => break,
                removed => *left -= removed,
            }
        }
        *left -= head.sweep_names(apply, *left, |head| {
            head.has_surplus_names() || head.oldest_name_ms().is_some_and(|it| it <= cutoff_ms)
        })?;
        head.store(apply);
    }
    Ok(())
}
