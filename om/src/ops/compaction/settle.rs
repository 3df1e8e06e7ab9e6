//! SettleCompaction: applies the leader's surveys and steps of conversion, and indexes the data of older layouts.

use ozone_common::ids::BlockId;
use ozone_kv::{EncodeKey, Keys};
use ozone_om_schema::{BackfillKey, BlockRefKey};
use ozone_proto::namespace::{
    BackfillRow, SettleCompactionRequest, SettleCompactionResponse, Urgency,
};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::assignment;
use crate::state::content::{
    block_refs, block_usage, conversion, fragmented_files, missing_copies, move_log, resurvey,
};
use crate::state::namespace::{self, ROW_VERSION, locations};
use crate::tables;

impl Operation for SettleCompactionRequest {
    type Reply = SettleCompactionResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for SettleCompactionRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        if self.resurvey {
            resurvey::advance(apply)?;
        }
        for block in &self.blocks {
            block_refs::release_unread(apply, block)?;
            block_usage::settle(apply, block)?;
        }
        for file in &self.files {
            fragmented_files::settle(apply, file)?;
            for block in &file.blocks {
                let block = BlockId::new(block.container, block.local);
                adopt_if_sealed(apply, block)?;
                block_usage::enqueue(apply, block, Urgency::Requested)?;
                conversion::hasten(apply, block, Urgency::Requested)?;
            }
        }
        if self.backfill > 0 {
            backfill(apply, self.backfill as usize)?;
        }
        if let Some(root) = &self.unindexed {
            namespace::prefixes::index::backfill(apply, root)?;
        }
        if let Some(attempt) = &self.conversion {
            conversion::settle(apply, attempt)?;
        }
        if let Some(found) = &self.missing_copies {
            missing_copies::queue(apply, found)?;
        }
        if let Some(step) = &self.journal {
            move_log::advance(apply, step)?;
        }
        let assigned = match &self.assignment {
            Some(step) => assignment::advance(apply, step)? as u32,
            None => 0,
        };
        Ok(SettleCompactionResponse { assigned })
    }
}

pub(super) fn adopt_if_sealed(apply: &mut Apply<'_>, block: BlockId) -> Result<()> {
    if block_refs::is_open(apply, block)? || !block_refs::is_referenced(apply, block)? {
        return Ok(());
    }
    block_usage::adopt(apply, block)
}

/// Indexes the next `limit` rows. The keys of object stores come first, because the survey of a block must find them.
fn backfill(apply: &mut Apply<'_>, limit: usize) -> Result<()> {
    let BackfillRow {
        mut keys_done,
        cursor,
        ..
    } = tables::BACKFILL
        .get(apply, &BackfillKey)?
        .unwrap_or_default();
    let next = if keys_done {
        adopt_blocks(apply, &cursor, limit)?
    } else {
        index_keys(apply, &cursor, limit)?
    };
    let is_done = keys_done && next.is_none();
    keys_done |= next.is_none();
    if is_done {
        apply.delete(tables::BACKFILL, &BackfillKey);
    } else {
        let cursor = next.unwrap_or_default().into();
        apply.put(
            tables::BACKFILL,
            &BackfillKey,
            &BackfillRow {
                version: ROW_VERSION,
                keys_done,
                cursor,
            },
        );
    }
    block_usage::update_totals(apply, |totals| totals.backfilled |= is_done)
}

/// Returns the next cursor, or `None` at the end.
fn index_keys(apply: &mut Apply<'_>, cursor: &[u8], limit: usize) -> Result<Option<Vec<u8>>> {
    let page = tables::KEY.scan(apply, &Keys::all().after_cursor(cursor), limit)?;
    for (key, row) in &page {
        if let Some(bucket) = tables::BUCKET.get(apply, &key.bucket())? {
            locations::set_key(apply, row, &namespace::bucket_root(&bucket), key.name());
        }
    }
    Ok(page.last().map(|(key, _)| key.encode()))
}

/// Returns the next cursor, or `None` at the end.
fn adopt_blocks(apply: &mut Apply<'_>, cursor: &[u8], limit: usize) -> Result<Option<Vec<u8>>> {
    let mut page = tables::BLOCK_REF.scan_keys(apply, &Keys::all().after_cursor(cursor), limit)?;
    page.dedup_by_key(|key| key.block);
    for key in &page {
        adopt_if_sealed(apply, key.block)?;
    }
    Ok(page.last().map(|key| BlockRefKey::cursor_after(key.block)))
}
