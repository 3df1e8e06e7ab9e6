//! Predicts the space that the deletion of a snapshot frees on datanodes, in stateless pages.
//!
//! A block is freed whole if only this snapshot refers to it. Of any other block, compaction frees the difference between
//! its surveys with and without the snapshot. Such a block is pinned by the snapshot, or still awaits its survey.

use ozone_common::ids::{BlockId, SessionId};
use ozone_kv::{EncodeKey, KeyCodec, Keys, Table, ValueCodec};
use ozone_model::Redundancy;
use ozone_om_schema::{
    BlockRefKey, BucketIdKey, DeletedSnapshotKey, LastCommandKey, OpenBlockKey, PinnedBlockKey,
    SessionScoped, SnapshotBlockKey,
};
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::{
    BlockRefRow, BlockRow, FreedSpace, MeasureSnapshotResponse, SnapshotRow, Urgency,
};
use prost::Message;

use super::span::SnapshotSpan;
use crate::error::{Result, refuse};
use crate::state::compaction::survey;
use crate::state::content::block_usage;
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;
use crate::tables;

/// A page ends after it has read about this many rows.
const MAX_ROWS: usize = 50_000;
/// The rows that two surveys read for one reference, roughly.
const SURVEY_ROWS: usize = 20;
/// The number of a bucket's deleted inodes among which earlier deletions are sought.
const DELETED_SAMPLE: usize = 1000;

/// The stages, of which all but the first scan a table of blocks.
const AWAITS_PURGE: u32 = 0;
const EXCLUSIVE: u32 = 1;
const OPEN: u32 = 2;
const QUEUED: u32 = 3;
const PINNED: u32 = 4;

#[derive(Message)]
struct Cursor {
    #[prost(uint64, tag = "1")]
    snapshot: u64,
    /// The index of the last command before the first page.
    #[prost(uint64, tag = "2")]
    began: u64,
    #[prost(uint32, tag = "3")]
    stage: u32,
    /// The last key of the stage.
    #[prost(bytes = "vec", optional, tag = "4")]
    after: Option<Vec<u8>>,
}

/// Returns the page at `cursor`. With `awaits_purge`, the cursor does not advance until the earlier deletions in the bucket
/// are purged.
pub fn page(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    snapshot: &SnapshotRow,
    cursor: &[u8],
    awaits_purge: bool,
) -> Result<MeasureSnapshotResponse> {
    let last = tables::LAST_COMMAND.get(rows, &LastCommandKey)?;
    let mut position = Cursor {
        snapshot: snapshot.index,
        began: last.map_or(u64::MAX, |last| last.0),
        stage: if awaits_purge {
            AWAITS_PURGE
        } else {
            EXCLUSIVE
        },
        after: None,
    };
    if position.merge(cursor).is_err() || position.snapshot != snapshot.index {
        return Err(refuse::invalid(
            "the cursor does not belong to this snapshot: start again without it",
        ));
    }
    let mut count = Count::new(rows, snapshot, position)?;
    let next = match count.run(checkpoints, VolumeId(snapshot.volume_id))? {
        true => Vec::new(),
        false => count.cursor.encode_to_vec(),
    };
    Ok(MeasureSnapshotResponse {
        freed: Some(count.freed),
        next: next.into(),
    })
}

/// Returns the space in the blocks that only `snapshot` refers to, as far as one page reaches.
pub(crate) fn in_whole_blocks(rows: &impl Rows, snapshot: &SnapshotRow) -> Result<FreedSpace> {
    let mut count = Count::new(rows, snapshot, Cursor::default())?;
    count.scan_exclusive()?;
    Ok(count.freed)
}

struct Count<'a, R> {
    rows: &'a R,
    span: SnapshotSpan,
    cursor: Cursor,
    freed: FreedSpace,
    rows_read: usize,
}

impl<'a, R: Rows> Count<'a, R> {
    fn new(rows: &'a R, snapshot: &SnapshotRow, cursor: Cursor) -> Result<Self> {
        Ok(Self {
            rows,
            span: SnapshotSpan::around(rows, BucketId(snapshot.bucket_id), snapshot.index)?,
            cursor,
            freed: FreedSpace::default(),
            rows_read: 0,
        })
    }

    /// Returns whether the count is complete.
    fn run(&mut self, checkpoints: &Checkpoints, volume: VolumeId) -> Result<bool> {
        let (bucket, index) = (self.span.bucket, self.span.index);
        loop {
            let is_complete = match self.cursor.stage {
                AWAITS_PURGE => self.is_purged(volume)?,
                EXCLUSIVE => self.scan_exclusive()?,
                OPEN => {
                    let keys = OpenBlockKey::of_session(SessionId(0));
                    self.scan(tables::OPEN_BLOCK, keys, |it, key| {
                        it.add_part(checkpoints, key.block)
                    })?
                }
                QUEUED => self.scan(tables::SPARSE_BLOCK, Keys::all(), |it, key| {
                    it.add_part(checkpoints, key.block)
                })?,
                PINNED => {
                    let keys = PinnedBlockKey::of_snapshot(bucket, index);
                    self.scan(tables::PINNED_BLOCK, keys, |it, key| {
                        it.add_part(checkpoints, key.block)
                    })?
                }
                _ => return Ok(true),
            };
            if !is_complete {
                return Ok(false);
            }
            (self.cursor.stage, self.cursor.after) = (self.cursor.stage + 1, None);
        }
    }

    fn scan_exclusive(&mut self) -> Result<bool> {
        let keys = SnapshotBlockKey::born_after(self.span.bucket, self.span.index, self.span.older);
        self.scan(tables::SNAPSHOT_BLOCK, keys, Self::add_whole)
    }

    /// Until their purge, deleted files and snapshots keep their references.
    fn is_purged(&self, volume: VolumeId) -> Result<bool> {
        let (bucket, began) = (self.span.bucket, self.cursor.began);
        let inodes = BucketIdKey { volume, bucket }.inodes();
        for table in [tables::DELETED, tables::DELETED_DIRECTORY] {
            let deleted = table.scan(self.rows, &inodes, DELETED_SAMPLE)?;
            if deleted.iter().any(|(_, row)| row.death <= began) {
                return Ok(false);
            }
        }
        let keys = Keys::all().after(&DeletedSnapshotKey::new(bucket, 0));
        let first = tables::SNAPSHOT_DELETED
            .scan_keys(self.rows, &keys, 1)?
            .pop();
        Ok(first.is_none_or(|key| key.bucket != bucket || key.index > began))
    }

    /// Continues the stage until `add` returns false or the page is full. Returns whether the stage is complete.
    fn scan<K: KeyCodec, V: ValueCodec>(
        &mut self,
        table: Table<K, V>,
        mut keys: Keys<K>,
        add: impl Fn(&mut Self, &K) -> Result<bool>,
    ) -> Result<bool> {
        if let Some(after) = self.cursor.after.clone() {
            if !after.starts_with(keys.prefix()) {
                return Err(refuse::invalid(
                    "the cursor is malformed: start again without it",
                ));
            }
            keys = keys.after_cursor(after);
        }
        let (rows, mut is_full) = (self.rows, false);
        table.visit(rows, keys, |key, _| {
            is_full = self.rows_read >= MAX_ROWS;
            if is_full {
                return Ok(false);
            }
            self.rows_read += 1;
            self.cursor.after = Some(EncodeKey::encode(&key));
            add(self, &key)
        })?;
        Ok(!is_full)
    }

    /// Counts a block that is freed whole, at its first reference.
    fn add_whole(&mut self, key: &SnapshotBlockKey) -> Result<bool> {
        if !self.precedes_newer(key.snapshot) {
            return Ok(false);
        }
        let first = tables::BLOCK_REF.scan_keys(self.rows, &BlockRefKey::of_block(key.block), 1)?;
        if first == [key.by_block()] && self.is_freed_whole(key.block)? {
            let row = block_usage::find(self.rows, key.block)?.unwrap_or_default();
            self.freed.blocks += 1;
            self.add(&row, block_usage::stored(&row));
        }
        Ok(true)
    }

    /// Counts a block that stays, in the first stage that has it.
    fn add_part(&mut self, checkpoints: &Checkpoints, block: BlockId) -> Result<bool> {
        let row = block_usage::find(self.rows, block)?.unwrap_or_default();
        let stage = match row.urgency() {
            _ if row.open => OPEN,
            Urgency::None => PINNED,
            _ => QUEUED,
        };
        if stage != self.cursor.stage || self.is_freed_whole(block)? {
            return Ok(true);
        }
        let keys = BlockRefKey::of_block(block);
        let references = tables::BLOCK_REF.scan_keys(self.rows, &keys, survey::MAX_REFERENCES)?;
        self.rows_read += references.len();
        if references
            .iter()
            .any(|it| it.file.bucket == self.span.bucket)
        {
            self.rows_read += references.len() * SURVEY_ROWS;
            let kept = |without| survey::kept_bytes(self.rows, checkpoints, block, without);
            let snapshot = (self.span.bucket, self.span.index);
            let bytes = kept(None)?.saturating_sub(kept(Some(snapshot))?);
            self.freed.trimmed_bytes += bytes;
            self.add(&row, bytes);
        }
        Ok(true)
    }

    fn add(&mut self, row: &BlockRow, bytes: u64) {
        self.freed.bytes += bytes;
        self.freed.replicated_bytes += Redundancy::of_row(row.replication).stored_bytes(bytes);
    }

    fn is_freed_whole(&mut self, block: BlockId) -> Result<bool> {
        let rows = self.rows;
        // Snapshots refer to the source of a move until its next survey, although they may no longer need it.
        let row = block_usage::find(rows, block)?.unwrap_or_default();
        if row.moved != 0 && (row.open || row.urgency() != Urgency::None) {
            return Ok(false);
        }
        tables::BLOCK_REF.visit(rows, BlockRefKey::of_block(block), |key, row| {
            self.rows_read += 1;
            self.is_exclusive(&key, &row)
        })
    }

    /// Whether the deletion releases the reference.
    fn is_exclusive(&self, key: &BlockRefKey, row: &BlockRefRow) -> Result<bool> {
        let (bucket, mut snapshot) = (self.span.bucket, self.span.index);
        let is_own = |birth: &u64| key.file.bucket == bucket && *birth > self.span.older;
        let Some(birth) = key.birth.filter(is_own) else {
            return Ok(false);
        };
        if row.death != 0 {
            return Ok(row.death > snapshot && self.precedes_newer(row.death - 1));
        }
        // The row of an older layout is recorded under this snapshot, or under a deleted one that followed it.
        while self.precedes_newer(snapshot) {
            let held = SnapshotBlockKey::new(bucket, snapshot, birth, key.block, key.file.object);
            if tables::SNAPSHOT_BLOCK.contains(self.rows, &held)? {
                return Ok(true);
            }
            let later = SnapshotBlockKey::born_after(bucket, snapshot, u64::MAX);
            match tables::SNAPSHOT_BLOCK
                .scan_keys(self.rows, &later, 1)?
                .pop()
            {
                Some(next) => snapshot = next.snapshot,
                None => break,
            }
        }
        Ok(false)
    }

    fn precedes_newer(&self, index: u64) -> bool {
        self.span.newer.is_none_or(|newer| index < newer)
    }
}
