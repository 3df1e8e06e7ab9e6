//! Finds the files that layout 16 has left with one copy of a block although they need more, and queues their conversion.
//!
//! Later layouts queue each such reference when it is created, so one search after the finalization finds all others.

use ozone_kv::{EncodeKey, Keys};
use ozone_model::Redundancy;
use ozone_proto::namespace::MissingCopies;
use ozone_tables::BlockRefKey;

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
    Ok(totals.since != 0 && !totals.copies_checked)
}

/// Searches `limit` references after `cursor`, which is empty at first. Returns the findings and the next cursor.
pub fn search(rows: &impl Rows, cursor: &[u8], limit: usize) -> Result<(MissingCopies, Vec<u8>)> {
    let page = tables::BLOCK_REF.scan(rows, &Keys::all().after_cursor(cursor), limit)?;
    let mut found = MissingCopies {
        references: Vec::new(),
        is_last: page.len() < limit,
    };
    for references in page.chunk_by(|a, b| a.0.block == b.0.block) {
        let has = conversion::stored_as(rows, references[0].0.block)?;
        if redundancy::named(has) != Some(Redundancy::ONE) {
            continue;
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

/// Queues the references that still lack copies. Idempotent.
pub(crate) fn queue(apply: &mut Apply<'_>, found: &MissingCopies) -> Result<()> {
    for key in &found.references {
        let Ok(BlockRefKey { block, file, .. }) = tables::BLOCK_REF.decode_key(key) else {
            continue;
        };
        if let Some(inode) = locations::find_file(apply, file)? {
            conversion::reconsider(apply, file, block, inode.row.replication)?;
        }
    }
    block_usage::update_totals(apply, |totals| totals.copies_checked |= found.is_last)
}
