//! Queries by block.

use ozone_common::ids::{BlockId, ContainerId};
use ozone_kv::{EncodeKey, Keys};
use ozone_proto::fsck::{Block, BlockPage, BlockUse, ListReferenced, MAX_ITEMS};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{DirRef, InodeRef};
use ozone_tables::{BlockRefKey, FileId, InodeKey};

use crate::error::Result;
use crate::state::content::block_refs;
use crate::state::namespace::{links, locations};
use crate::state::reads::paths;
use crate::store::rows::Rows;
use crate::tables;

/// Rows of the queue of freed blocks in one page.
const FREED_PAGE: usize = 20_000;

/// Lists the referenced blocks of a container. The cost does not depend on the number of references to each.
pub(crate) fn referenced(rows: &impl Rows, list: &ListReferenced) -> Result<BlockPage> {
    let rest =
        |after: &[u8]| BlockRefKey::in_container(ContainerId(list.container)).after_cursor(after);
    let (mut page, mut after) = (BlockPage::default(), list.after.to_vec());
    while let Some(key) = tables::BLOCK_REF.scan_keys(rows, &rest(&after), 1)?.pop() {
        if page.blocks.len() == (list.limit as usize).clamp(1, MAX_ITEMS) {
            page.next = Some(after.into());
            break;
        }
        page.blocks.push(listed(key.block));
        after = BlockRefKey::cursor_after(key.block);
    }
    Ok(page)
}

fn listed(block: BlockId) -> Block {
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
    Ok(if block_refs::is_referenced(rows, block)? {
        BlockUse::Referenced
    } else if block_refs::is_open(rows, block)? {
        BlockUse::Open
    } else {
        BlockUse::None
    })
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

/// Keys of object stores, parts and orphans have no index by id, and appear as `#id` in their bucket.
fn path_of(rows: &impl Rows, file: FileId) -> Result<Option<String>> {
    let Some(volume) =
        locations::get(rows, file.bucket.root(), BucketId::NONE)?.and_then(|bucket| bucket.dir)
    else {
        return Ok(None);
    };
    let key = InodeKey::new(volume.volume(), file.bucket, file.object);
    if tables::DELETED.contains(rows, &key)? {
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
