//! The state of one journal, and the two changes of its rows: an append, and the removal of the oldest.

use ozone_kv::Raw;
use ozone_om_schema::{BucketJournalKey, JournalDueKey, JournalHeadKey};
use ozone_proto::ids::BucketId;
use ozone_proto::journal::{JournalEntry, JournalHead, JournalPosition};
use prost::Message;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::store::rows::Rows;
use crate::tables;

/// Bytes of an entry's key.
const KEY_BYTES: u64 = 28;
/// An append to a full journal frees so many further bytes, so that few appends need a scan.
pub(super) const SLACK_BYTES: u64 = 4 << 10;
/// Rows read at a time.
pub(super) const PAGE: usize = 64;

pub(super) struct Head {
    pub bucket: BucketId,
    pub row: JournalHead,
}

impl Head {
    pub(super) fn find(rows: &impl Rows, bucket: BucketId) -> Result<Option<Self>> {
        let row = tables::BUCKET_JOURNAL_HEAD.get(rows, &JournalHeadKey::new(bucket))?;
        Ok(row.map(|row| Self { bucket, row }))
    }

    /// Returns the state of a journal that is off, and never had an entry.
    pub(super) fn new(bucket: BucketId) -> Self {
        let row = JournalHead::default();
        Self { bucket, row }
    }

    pub(super) fn is_on(&self) -> bool {
        self.row.max_bytes > 0
    }

    /// Readers get only the entries after this position.
    pub(super) fn lost(&self) -> JournalPosition {
        self.row.lost.unwrap_or_default()
    }

    pub(super) fn last(&self) -> JournalPosition {
        self.row.last.unwrap_or_default()
    }

    /// Takes the next position of the command `index`. It depends only on the rows, and so not on the runs of a batch.
    fn advance(&mut self, index: u64) -> JournalPosition {
        let last = self.last();
        *self.row.last.insert(match index > last.index {
            true => JournalPosition { index, ordinal: 0 },
            false => JournalPosition {
                ordinal: last.ordinal + 1,
                ..last
            },
        })
    }

    /// Ends all entries so far, and gives each reader a gap.
    pub(super) fn interrupt(&mut self, index: u64) {
        self.row.lost = Some(self.advance(index));
        if self.row.bytes == 0 {
            self.row.swept = self.row.lost;
        }
    }

    pub(super) fn append(&mut self, apply: &mut Apply<'_>, entry: &JournalEntry) -> Result<()> {
        let key = BucketJournalKey::new(self.bucket, self.advance(apply.index));
        let value = entry.encode_to_vec();
        if self.row.bytes == 0 {
            self.row.oldest_ms = entry.time_ms;
        }
        // After a new, lower limit, the worker removes the rest.
        let limit = self.row.max_bytes.max(self.row.bytes);
        self.row.bytes += KEY_BYTES + value.len() as u64;
        tables::BUCKET_JOURNAL
            .raw()
            .put_owned(&mut apply.rows, &key, Raw(value));
        if self.row.bytes > limit {
            let target = limit.saturating_sub(SLACK_BYTES);
            let removed = self.sweep(apply, usize::MAX, |head| head.row.bytes > target)?;
            apply.command.count_items_read(removed);
        }
        Ok(())
    }

    /// Removes up to `limit` of the oldest rows while they are `is_due`, and returns their number.
    pub(super) fn sweep(
        &mut self,
        apply: &mut Apply<'_>,
        limit: usize,
        is_due: impl Fn(&Self) -> bool,
    ) -> Result<usize> {
        let mut removed = 0;
        while self.row.bytes > 0 {
            // Starting there skips the tombstones of the earlier sweeps.
            let rest = BucketJournalKey::after(self.bucket, self.row.swept.unwrap_or_default());
            let page = tables::BUCKET_JOURNAL.raw().scan(apply, &rest, PAGE)?;
            if page.is_empty() {
                self.row.bytes = 0;
            }
            for (key, Raw(value)) in page {
                self.row.oldest_ms = tables::BUCKET_JOURNAL.decode_value(&value)?.time_ms;
                if key.position > self.lost() {
                    self.row.swept = self.row.lost;
                }
                if removed == limit || !is_due(self) {
                    return Ok(removed);
                }
                apply.delete(tables::BUCKET_JOURNAL, &key);
                removed += 1;
                self.row.bytes = self
                    .row
                    .bytes
                    .saturating_sub(KEY_BYTES + value.len() as u64);
                self.row.swept = Some(key.position);
                self.row.lost = Some(self.lost().max(key.position));
            }
        }
        self.row.swept = self.row.lost;
        Ok(removed)
    }

    /// Whether rows must go regardless of their age.
    pub(super) fn has_surplus(&self) -> bool {
        self.row.bytes > self.row.max_bytes || self.row.swept < self.row.lost
    }

    /// Whether entries, former directories or names must go regardless of their age.
    pub(super) fn is_overdue(&self) -> bool {
        (self.row.bytes > 0 && self.has_surplus())
            || self.has_surplus_directories()
            || self.has_surplus_names()
    }

    /// Returns the time from which the journal's age counts for the next row to go.
    pub(super) fn oldest_ms(&self) -> Option<i64> {
        let entry = (self.row.bytes > 0).then_some(self.row.oldest_ms);
        entry.into_iter().chain(self.oldest_name_ms()).min()
    }

    /// Stores the state, and queues the journal for its next trimming.
    pub(super) fn store(mut self, apply: &mut Apply<'_>) {
        let due_ms = match self.is_overdue() {
            true => Some(0),
            false => (self.oldest_ms()).map(|it| self.row.max_age_ms.saturating_add_signed(it)),
        };
        let queued = |due_ms| JournalDueKey::new(due_ms, self.bucket);
        let (old, new) = (self.row.due_ms.map(queued), due_ms.map(queued));
        apply.move_entry(tables::BUCKET_JOURNAL_DUE, old, new);
        self.row.due_ms = due_ms;
        let key = JournalHeadKey::new(self.bucket);
        match self.row.is_deleted && due_ms.is_none() {
            true => apply.delete(tables::BUCKET_JOURNAL_HEAD, &key),
            false => apply.put(tables::BUCKET_JOURNAL_HEAD, &key, &self.row),
        }
    }
}
