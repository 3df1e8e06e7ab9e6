//! Measures the space of the datanodes that the end of kept files would free.
//!
//! The [usage](crate::state::usage::kept) of kept files is no measure of that: a copy shares the blocks of its source, a snapshot
//! may have the file too, and the OM stores small files itself. In doubt, a file counts with less than it frees.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ozone_common::ids::BlockId;
use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_om_schema::{BlockRefKey, FileId, InodeKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::OrphanRow;

use crate::error::Result;
use crate::state::compaction::survey::MAX_REFERENCES;
use crate::state::content::{block_usage, extents, file_map};
use crate::state::snapshots;
use crate::state::usage::kept;
use crate::store::rows::Rows;
use crate::tables;

/// Only so many extents of a file count.
const MAX_EXTENTS: usize = 65_536;
/// Only so many shared blocks count, which bounds the memory of a [`Tally`].
const MAX_SHARED_BLOCKS: usize = 250_000;
/// A page of a [`Census`] ends after it has read about this many rows.
const MAX_ROWS: usize = 50_000;

/// Adds up the space of files that end together. Bytes that several of them share count for the last one.
#[derive(Debug, Default)]
pub struct Tally {
    shared: BTreeMap<BlockId, SharedBlock>,
    rows_read: usize,
}

/// A block in which several extents may map the same bytes.
#[derive(Debug)]
struct SharedBlock {
    stored: u64,
    /// The sum of the references that the tally has not ended yet. They cannot need more bytes than that.
    referenced: u64,
}

impl SharedBlock {
    /// Ends a reference of so many `bytes`, and returns the bytes that no other reference can need.
    fn release(&mut self, bytes: u64) -> u64 {
        let before = self.referenced.min(self.stored);
        self.referenced = self.referenced.saturating_sub(bytes);
        before - self.referenced.min(self.stored)
    }
}

impl Tally {
    /// Returns the space, with all copies, that the end of `orphan` frees after the end of the files before it.
    pub fn add(&mut self, rows: &impl Rows, orphan: &OrphanRow) -> Result<u64> {
        self.rows_read += 1;
        let most = kept::space_of(orphan);
        let Some(row) = orphan.inode.as_ref().filter(|_| most > 0) else {
            return Ok(0);
        };
        let file = FileId::new(BucketId(orphan.bucket_id), row.id());
        let (map, _) = file_map::read_own(rows, file, row, 0, u64::MAX, MAX_EXTENTS)?;
        let mut blocks = BTreeMap::<BlockId, u64>::new();
        for extent in &map {
            if let Some((block, _)) = extents::in_block(extent) {
                *blocks.entry(block).or_default() += extents::counted_bytes(extent);
            }
        }
        if blocks.is_empty() {
            return Ok(0);
        }
        self.rows_read += map.len() + blocks.len();
        let snapshot = snapshots::newest_before(rows, file.bucket, orphan.death)?;
        let mut freed = 0;
        for (block, bytes) in blocks {
            if !is_in_snapshot(rows, (block, file), snapshot)? {
                freed += self.release(rows, block, bytes)?;
            }
        }
        let space = Redundancy::of_row(row.replication).stored_bytes(freed);
        Ok(space.min(most))
    }

    fn release(&mut self, rows: &impl Rows, block: BlockId, bytes: u64) -> Result<u64> {
        let is_full = self.shared.len() >= MAX_SHARED_BLOCKS;
        let vacant = match self.shared.entry(block) {
            Entry::Occupied(known) => return Ok(known.into_mut().release(bytes)),
            Entry::Vacant(vacant) => vacant,
        };
        let stored = match block_usage::find(rows, block)? {
            Some(row) if !row.shared => return Ok(bytes),
            Some(row) if !is_full => block_usage::stored(&row),
            _ => return Ok(0),
        };
        let keys = BlockRefKey::of_block(block);
        let references = tables::BLOCK_REF.scan(rows, &keys, MAX_REFERENCES)?;
        self.rows_read += references.len();
        // The reference of a snapshot does not tell its size, so it may need the whole block.
        let sizes = references.iter().map(|(key, row)| match key.birth {
            Some(_) => stored,
            None => row.bytes,
        });
        let referenced = match references.len() {
            MAX_REFERENCES => u64::MAX,
            _ => sizes.fold(0, u64::saturating_add),
        };
        let shared = vacant.insert(SharedBlock { stored, referenced });
        Ok(shared.release(bytes))
    }
}

/// Whether a snapshot needs the bytes of `file` in `block`. `newest` is the last snapshot before the file's deletion.
fn is_in_snapshot(
    rows: &impl Rows,
    (block, file): (BlockId, FileId),
    newest: Option<u64>,
) -> Result<bool> {
    let Some(newest) = newest else {
        return Ok(false);
    };
    // Beside the file's own reference, there is one for the snapshots that have followed its data to this block.
    let references = tables::BLOCK_REF.scan(rows, &BlockRefKey::of_file(block, file), 2)?;
    Ok(references
        .iter()
        .any(|(key, row)| key.birth.is_some() || row.birth < newest))
}

/// One pass over the kept files of all buckets, in pages.
#[derive(Debug, Default)]
pub struct Census {
    tally: Tally,
    after: Option<InodeKey>,
    space: u64,
}

impl Census {
    /// Measures the next page. After the last one, returns the space that the end of all kept files frees.
    pub fn advance(&mut self, rows: &impl Rows) -> Result<Option<u64>> {
        self.tally.rows_read = 0;
        let rest = Keys::all().after(self.after.as_ref());
        let is_complete = tables::ORPHAN.visit(rows, rest, |key, orphan| {
            self.space = self.space.saturating_add(self.tally.add(rows, &orphan)?);
            self.after = Some(key);
            Ok(self.tally.rows_read < MAX_ROWS)
        })?;
        Ok(is_complete.then_some(self.space))
    }
}
