//! Finds the files that layout 16 has left with one copy of a block although they need more, and queues their conversion.
//!
//! Later layouts queue each such reference when it is created, so one search after the finalization finds all others.
//! The search also records the redundancy of blocks from before layout 13, which only SCM knows.

use ozone_common::ids::BlockId;
use ozone_kv::{EncodeKey, Keys};
use ozone_model::Redundancy;
use ozone_om_schema::BlockRefKey;
use ozone_proto::namespace::{MissingCopies, Urgency};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::{block_usage, conversion};
use crate::state::namespace::locations;
use crate::state::redundancy;
use crate::store::rows::Rows;
use crate::tables;

/// Whether blocks of layout 16 may exist, and no search has ended.
pub fn is_search_due(rows: &impl Rows) -> Result<bool> {
    let totals = block_usage::totals(rows)?;
    Ok((totals.since != 0 || !totals.backfilled) && !totals.copies_checked)
}

/// Returns the blocks that the same page of [`search`] cannot judge, because their redundancy is not recorded.
pub fn unrecorded(rows: &impl Rows, cursor: &[u8], limit: usize) -> Result<Vec<BlockId>> {
    let mut page = tables::BLOCK_REF.scan_keys(rows, &Keys::all().after_cursor(cursor), limit)?;
    page.dedup_by_key(|key| key.block);
    let mut blocks = Vec::new();
    for key in page {
        if conversion::stored_as(rows, key.block)?.is_none() {
            blocks.push(key.block);
        }
    }
    Ok(blocks)
}

/// Searches `limit` references after `cursor`, which is empty at first. Returns the findings and the next cursor.
pub fn search(rows: &impl Rows, cursor: &[u8], limit: usize) -> Result<(MissingCopies, Vec<u8>)> {
    let page = tables::BLOCK_REF.scan(rows, &Keys::all().after_cursor(cursor), limit)?;
    let mut found = MissingCopies {
        is_last: page.len() < limit,
        ..Default::default()
    };
    for references in page.chunk_by(|a, b| a.0.block == b.0.block) {
        let has = conversion::stored_as(rows, references[0].0.block)?;
        if redundancy::named(has) != Some(Redundancy::ONE) {
            continue;
        }
        // Only checkpoints have the redundancy of these files, and one survey reads them all.
        if let Some((key, _)) = references.iter().find(|(key, _)| key.birth.is_some()) {
            found.references.push(key.encode().into());
        }
        for (key, reference) in references {
            if key.birth.is_none()
                && reference.wanted.is_none()
                && let Some(file) = locations::find_file(rows, key.file)?
                && Redundancy::of_row(file.row.replication) != Redundancy::ONE
            {
                found.references.push(key.encode().into());
            }
        }
    }
    let next = page.last().map(|(key, _)| key.encode());
    Ok((found, next.unwrap_or_default()))
}

/// Records the redundancy of blocks, and queues the references that still lack copies. Idempotent.
pub fn queue(apply: &mut Apply<'_>, found: &MissingCopies) -> Result<()> {
    for it in &found.blocks {
        let block = BlockId::new(it.container, it.local);
        // Buckets count queued bytes under the redundancy of their block, so it must not change meanwhile.
        if conversion::queued_bytes(apply, block)? == 0 {
            block_usage::record_redundancy(apply, block, it.replication)?;
        }
    }
    for key in &found.references {
        let Ok(BlockRefKey { block, file, birth }) = tables::BLOCK_REF.decode_key(key) else {
            continue;
        };
        if birth.is_some() {
            block_usage::enqueue(apply, block, Urgency::Soon)?;
        } else if let Some(inode) = locations::find_file(apply, file)? {
            conversion::reconsider(apply, file, block, inode.row.replication)?;
        }
    }
    block_usage::update_totals(apply, |totals| totals.copies_checked |= found.is_last)
}
