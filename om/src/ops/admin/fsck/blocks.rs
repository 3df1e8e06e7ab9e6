//! Queries by block.

use ozone_common::ids::{BlockId, ContainerId};
use ozone_kv::{EncodeKey, Keys};
use ozone_om_schema::{BlockRefKey, FileId, InodeKey};
use ozone_proto::fsck::{Block, BlockPage, BlockUse, ListReferenced, MAX_ITEMS};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BlockRefRow, BlockRow, DirRef, InodeRef};

use crate::error::Result;
use crate::state::content::file_map::loans;
use crate::state::content::{block_refs, block_usage, conversion, move_log};
use crate::state::namespace::{links, locations};
use crate::state::reads::paths;
use crate::store::rows::Rows;
use crate::tables;

/// Rows of the queue of freed blocks in one page.
const FREED_PAGE: usize = 20_000;
/// A page ends after this many references. The counts of a block with more are not checked.
const MAX_REFERENCES: usize = 20_000;

/// Lists the referenced blocks of a container, and describes those with wrong counts.
pub(crate) fn referenced(
    rows: &impl Rows,
    list: &ListReferenced,
) -> Result<(BlockPage, Vec<String>)> {
    let rest =
        |after: &[u8]| BlockRefKey::in_container(ContainerId(list.container)).after_cursor(after);
    let (mut page, mut after) = (BlockPage::default(), list.after.to_vec());
    let (mut miscounts, mut visited) = (Vec::new(), 0);
    while let Some(key) = tables::BLOCK_REF.scan_keys(rows, &rest(&after), 1)?.pop() {
        if page.blocks.len() == (list.limit as usize).clamp(1, MAX_ITEMS)
            || visited >= MAX_REFERENCES
        {
            page.next = Some(after.into());
            break;
        }
        let references =
            tables::BLOCK_REF.scan(rows, &BlockRefKey::of_block(key.block), MAX_REFERENCES)?;
        visited += references.len();
        if references.len() < MAX_REFERENCES {
            let bytes = references
                .iter()
                .map(|(_, row)| row.bytes)
                .fold(0, u64::saturating_add);
            let live = block_usage::find(rows, key.block)?
                .and_then(|row| miscount(listed(key.block), &row, bytes));
            let queued = conversion::queued_bytes(rows, key.block)?;
            let of_files = references
                .iter()
                .filter(|(key, _)| key.birth.is_none())
                .map(|(_, row)| row);
            miscounts.extend(live.or(conversion_miscount(listed(key.block), queued, of_files)));
        }
        page.blocks.push(listed(key.block));
        after = BlockRefKey::cursor_after(key.block);
    }
    Ok((page, miscounts))
}

/// Compares the live bytes of a block with the bytes that files refer to. Copies make the latter an upper bound only.
fn miscount(block: Block, row: &BlockRow, referenced: u64) -> Option<String> {
    let live = row.needed.saturating_sub_unsigned(row.pinned);
    (!row.shared && live != referenced.cast_signed())
        .then(|| format!("block {block} counts {live} live bytes, but files refer to {referenced}"))
}

/// Compares the `queued` bytes of a block with those that its live `references` want converted.
fn conversion_miscount<'a>(
    block: Block,
    queued: u64,
    references: impl Iterator<Item = &'a BlockRefRow>,
) -> Option<String> {
    let wanted = references
        .filter(|row| row.wanted.is_some())
        .map(|row| row.bytes)
        .fold(0, u64::saturating_add);
    (queued != wanted).then(|| {
        format!("block {block} has {queued} bytes queued for conversion, but files await {wanted}")
    })
}

pub(super) fn listed(block: BlockId) -> Block {
    Block {
        container: block.container.0,
        local: block.local.0,
    }
}

/// Lists the blocks that are freed, and that SCM has not accepted for deletion yet.
pub(crate) fn freed(rows: &impl Rows, after: &[u8]) -> Result<BlockPage> {
    let found =
        tables::FREED_BLOCK.scan_keys(rows, &Keys::all().after_cursor(after), FREED_PAGE)?;
    Ok(BlockPage {
        blocks: found.iter().map(|key| listed(key.block)).collect(),
        next: found.get(FREED_PAGE - 1).map(|key| key.encode().into()),
    })
}

pub(crate) fn use_of(rows: &impl Rows, Block { container, local }: Block) -> Result<BlockUse> {
    let block = BlockId::new(container, local);
    Ok(
        if block_refs::is_referenced(rows, block)? || move_log::has_block(rows, block)? {
            BlockUse::Referenced
        } else if block_refs::is_open(rows, block)? {
            BlockUse::Open
        } else {
            BlockUse::None
        },
    )
}

/// Returns the path of a file that refers to the block and is not deleted. Tries the first [`MAX_ITEMS`] references.
pub(crate) fn live_file(rows: &impl Rows, block: Block) -> Result<Option<String>> {
    let references = BlockRefKey::of_block(BlockId::new(block.container, block.local));
    for key in tables::BLOCK_REF.scan_keys(rows, &references, MAX_ITEMS)? {
        if key.birth.is_none()
            && let Some(path) = path_of(rows, key.file)?
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Parts and orphans have no index by id, and appear as `#id` in their bucket.
fn path_of(rows: &impl Rows, file: FileId) -> Result<Option<String>> {
    let Some(volume) =
        locations::get(rows, file.bucket.root(), BucketId::NONE)?.and_then(|bucket| bucket.dir)
    else {
        return Ok(None);
    };
    let key = InodeKey::new(volume.volume(), file.bucket, file.object);
    if tables::DELETED.contains(rows, &key)? && loans::borrowing_rows(rows, file)?.is_empty() {
        return Ok(None);
    }
    let located = locations::get(rows, file.object, file.bucket)?
        .and_then(|InodeRef { dir, name, .. }| Some((dir?.parent(), name.to_vec())));
    let (parent, name) = links::first(rows, file)?
        .or(located)
        .unwrap_or_else(|| (file.bucket.root(), format!("#{}", file.object).into_bytes()));
    let dir = DirRef {
        bucket_id: file.bucket.0,
        parent_id: parent.0,
        ..volume
    };
    let name = String::from_utf8_lossy(&name);
    Ok(paths::directory(rows, &dir).map(|above| format!("{above}/{name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_bytes_must_equal_the_references_unless_copies_share_them() {
        let is_wrong = |shared, referenced| {
            let row = BlockRow {
                needed: 30,
                pinned: 10,
                shared,
                ..BlockRow::default()
            };
            miscount(Block::default(), &row, referenced).is_some()
        };
        assert_eq!(
            [19, 20, 21].map(|bytes| is_wrong(false, bytes)),
            [true, false, true]
        );
        assert!(!is_wrong(true, 40));
    }

    #[test]
    fn the_queue_must_hold_the_bytes_that_await_conversion() {
        let references = [None, Some(Default::default())].map(|wanted| BlockRefRow {
            bytes: 5,
            wanted,
            ..BlockRefRow::default()
        });
        let is_wrong =
            |queued| conversion_miscount(Block::default(), queued, references.iter()).is_some();
        assert_eq!([0, 5, 10].map(is_wrong), [true, false, true]);
    }
}
