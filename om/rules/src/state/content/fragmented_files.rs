//! The queues of files that await defragmentation. The leader passes over the queued range of a file in steps.

use std::ops::Range;

use ozone_om_schema::{FileId, FragmentedDueKey, FragmentedKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{FragmentedRow, SurveyedFile, Urgency};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_usage;
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// A segment with more [seams](super::extents::seams) than this is rewritten soon, even if its file is being written.
pub const MAX_SEAMS: usize = 32;
/// A segment with more than this is rewritten once its file is quiet.
pub const QUIET_SEAMS: usize = 4;

/// Returns the queue for a file that has a segment with so many seams.
pub(super) fn urgency_of(seams: usize) -> Urgency {
    if seams > MAX_SEAMS {
        Urgency::Soon
    } else if seams > QUIET_SEAMS {
        Urgency::Later
    } else {
        Urgency::None
    }
}

pub fn find(rows: &impl Rows, file: FileId) -> Result<Option<FragmentedRow>> {
    tables::FRAGMENTED.get(rows, &FragmentedKey::new(file))
}

/// Queues a range of the file, or widens its entry.
pub fn add(apply: &mut Apply<'_>, file: FileId, range: Range<u64>, urgency: Urgency) -> Result<()> {
    let (old, now_ms) = (find(apply, file)?, apply.time_ms().cast_unsigned());
    let mut row = old.unwrap_or(FragmentedRow {
        version: ROW_VERSION,
        from: u64::MAX,
        ..Default::default()
    });
    (row.from, row.to, row.changed) = (
        row.from.min(range.start),
        row.to.max(range.end),
        apply.index,
    );
    if urgency > row.urgency() {
        row.set_urgency(urgency);
        (row.first_ms, row.queued_ms, row.cursor) = (now_ms, now_ms, 0);
    }
    replace(apply, file, old, Some(row))
}

/// Returns the log index of the last change before the pass whose step has `seen` this row.
pub fn began(seen: &FragmentedRow) -> u64 {
    if seen.cursor == 0 {
        seen.changed
    } else {
        seen.began
    }
}

/// Records a step of a pass.
pub fn settle(apply: &mut Apply<'_>, step: &SurveyedFile) -> Result<()> {
    let file = FileId::new(BucketId(step.bucket_id), ObjectId(step.object_id));
    let (Some(old), Some(seen)) = (find(apply, file)?, step.seen) else {
        return Ok(());
    };
    if (old.urgency, old.cursor) != (seen.urgency, seen.cursor) {
        return Ok(());
    }
    let now_ms = apply.time_ms().cast_unsigned();
    let began = began(&seen);
    let again = FragmentedRow {
        queued_ms: now_ms,
        ..old
    };
    let new = if step.failed {
        block_usage::update_totals(apply, |totals| totals.failures += requests(Some(old)))?;
        Some(FragmentedRow {
            urgency: Urgency::Retry.into(),
            ..again
        })
    } else if step.postponed {
        Some(again)
    } else if let Some(cursor) = step.next {
        Some(FragmentedRow {
            cursor,
            began,
            ..old
        })
    } else {
        let next_pass = FragmentedRow {
            urgency: Urgency::Soon.into(),
            first_ms: now_ms,
            cursor: 0,
            ..again
        };
        (old.changed != began).then_some(next_pass)
    };
    replace(apply, file, Some(old), new)
}

/// Removes the entry of a deleted file.
pub(super) fn remove(apply: &mut Apply<'_>, file: FileId) -> Result<()> {
    match find(apply, file)? {
        None => Ok(()),
        old => replace(apply, file, old, None),
    }
}

fn requests(row: Option<FragmentedRow>) -> u64 {
    row.is_some_and(|row| row.urgency() == Urgency::Requested)
        .into()
}

fn replace(
    apply: &mut Apply<'_>,
    file: FileId,
    old: Option<FragmentedRow>,
    new: Option<FragmentedRow>,
) -> Result<()> {
    match &new {
        Some(row) => apply.put(tables::FRAGMENTED, &FragmentedKey::new(file), row),
        None => apply.delete(tables::FRAGMENTED, &FragmentedKey::new(file)),
    }
    let entry = |row: FragmentedRow| FragmentedDueKey::new(row.urgency(), row.queued_ms, file);
    if !apply.move_entry(tables::FRAGMENTED_DUE, old.map(entry), new.map(entry)) {
        return Ok(());
    }
    block_usage::update_totals(apply, |totals| {
        totals.requested = (totals.requested + requests(new)).saturating_sub(requests(old));
    })
}
