//! Reads a journal, without a check of rights.
//!
//! A reader continues only from positions that the journal has given it. Any other position is from a history that a
//! restore from a backup has undone, and so is a gap.

use ozone_kv::Raw;
use ozone_om_schema::BucketJournalKey;
use ozone_proto::ids::BucketId;
use ozone_proto::journal::{JournalEntry, JournalPosition};
use ozone_proto::namespace::BucketRow;

use super::head::Head;
use crate::error::Result;
use crate::store::rows::Rows;
use crate::tables;

/// Bytes of entries after which a page ends.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// Rows read at a time.
const SCAN: usize = 256;

/// Consecutive entries of a journal.
#[derive(Debug, Clone, Default)]
pub struct Page {
    /// The oldest first, each with its position.
    pub entries: Vec<JournalEntry>,
    /// The `after` of the next page.
    pub next: JournalPosition,
    pub is_at_end: bool,
    /// Whether the reader has missed changes before this page, or has seen changes that are undone.
    pub has_gap: bool,
    /// Whether the bucket records no changes.
    pub is_off: bool,
}

fn head_of(rows: &impl Rows, bucket: BucketId) -> Result<Head> {
    Ok(Head::find(rows, bucket)?.unwrap_or(Head::new(bucket)))
}

/// Returns the position that all later entries follow.
pub fn end(rows: &impl Rows, bucket: BucketId) -> Result<JournalPosition> {
    Ok(head_of(rows, bucket)?.last())
}

/// Returns up to `limit` entries that follow `after`, or the oldest. `rows` must be one view.
pub fn read(
    rows: &impl Rows,
    bucket: &BucketRow,
    after: Option<JournalPosition>,
    limit: usize,
) -> Result<Page> {
    let (id, table) = (bucket.id(), tables::BUCKET_JOURNAL);
    let head = head_of(rows, id)?;
    let after = after.unwrap_or(head.lost());
    let is_known = after == head.lost()
        || (after > head.lost() && table.contains(rows, &BucketJournalKey::new(id, after))?);
    let mut page = Page {
        next: after.max(head.lost()).min(head.last()),
        has_gap: !is_known,
        is_off: !super::is_on(bucket),
        ..Page::default()
    };
    let mut bytes = 0;
    while page.next < head.last() && page.entries.len() < limit.max(1) && bytes < MAX_PAGE_BYTES {
        let wanted = SCAN.min(limit.max(1) - page.entries.len());
        let found = (table.raw()).scan(rows, &BucketJournalKey::after(id, page.next), wanted)?;
        if found.is_empty() {
            break;
        }
        for (key, Raw(value)) in found {
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
            bytes += value.len();
            page.next = key.position;
            page.entries.push(JournalEntry {
                position: Some(key.position),
                ..table.decode_value(&value)?
            });
        }
    }
    page.is_at_end = page.next >= head.last();
    Ok(page)
}

/// Returns a position after which the entries of `since_ms` and later begin. Older ones follow it only if a clock went back.
pub fn seek(rows: &impl Rows, bucket: BucketId, since_ms: i64) -> Result<JournalPosition> {
    let head = head_of(rows, bucket)?;
    let (table, mut older) = (tables::BUCKET_JOURNAL, head.lost());
    let all = BucketJournalKey::after(bucket, older);
    let Some(first) = table.scan_keys(rows, &all, 1)?.pop() else {
        return Ok(older);
    };
    // The entries of one command have one time, so it is enough to bisect the indexes.
    let (mut low, mut high) = (first.position.index, head.last().index + 1);
    while low < high {
        let (index, ordinal) = (low.midpoint(high), u32::MAX);
        let at = BucketJournalKey::new(bucket, JournalPosition { index, ordinal });
        match table.scan_back(rows, &all, &at, 1)?.pop() {
            Some((key, row)) if table.decode(&row)?.time_ms < since_ms => {
                (older, low) = (key.position, index + 1);
            }
            _ => high = index,
        }
    }
    Ok(older)
}
