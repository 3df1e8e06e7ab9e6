//! Queries by block.

use ozone_proto::fsck::{Block, BlockPage, BlockUse, ListReferenced, MAX_ITEMS};
use ozone_proto::namespace::{DirRef, InodeRef};

use crate::error::{OmError, Result};
use crate::state::content::block_refs;
use crate::state::namespace::file_id::FileId;
use crate::state::namespace::{links, locations};
use crate::state::reads::paths;
use crate::store::rows::Rows;
use crate::tables;

/// Rows of the queue of freed blocks in one page.
const FREED_PAGE: usize = 20_000;

/// Lists the referenced blocks of a container. The cost does not depend on the number of references to each.
pub(crate) fn referenced(rows: &impl Rows, list: &ListReferenced) -> Result<BlockPage> {
    let prefix = tables::number_key(&[list.container]);
    let (mut page, mut after) = (BlockPage::default(), list.after.to_vec());
    while let Some((key, _)) = rows
        .scan(tables::BLOCK_REF, &prefix, Some(&after), 1)?
        .pop()
    {
        if page.blocks.len() == (list.limit as usize).clamp(1, MAX_ITEMS) {
            page.next = Some(after.into());
            break;
        }
        let ids = key.get(..16).and_then(tables::parse_number_key);
        let [container, local] =
            ids.ok_or_else(|| OmError::Storage("blockRefTable: bad key".into()))?;
        page.blocks.push(Block { container, local });
        after = tables::number_key(&[container, local, u64::MAX]);
    }
    Ok(page)
}

/// Lists the blocks that are freed, and that SCM has not accepted for deletion yet.
pub(crate) fn freed(rows: &impl Rows, after: &[u8]) -> Result<BlockPage> {
    let found = rows.scan(tables::FREED_BLOCK, &[], Some(after), FREED_PAGE)?;
    let blocks = found
        .iter()
        .filter_map(|(key, _)| tables::block_of_freed_key(key))
        .map(|[container, local]| Block { container, local });
    Ok(BlockPage {
        blocks: blocks.collect(),
        next: found.get(FREED_PAGE - 1).map(|(key, _)| key.clone().into()),
    })
}

pub(crate) fn use_of(rows: &impl Rows, Block { container, local }: Block) -> Result<BlockUse> {
    Ok(if block_refs::is_referenced(rows, container, local)? {
        BlockUse::Referenced
    } else if block_refs::is_open(rows, container, local)? {
        BlockUse::Open
    } else {
        BlockUse::None
    })
}

/// Returns the path of a file that refers to the block and is not deleted. Tries the first [`MAX_ITEMS`] references.
pub(crate) fn live_file(rows: &impl Rows, block: Block) -> Result<Option<String>> {
    let prefix = tables::number_key(&[block.container, block.local]);
    for (key, _) in rows.scan(tables::BLOCK_REF, &prefix, None, MAX_ITEMS)? {
        // The references of snapshots have longer keys.
        if let Some([_, _, bucket, object]) = tables::parse_number_key(&key)
            && let Some(path) = path_of(rows, FileId { bucket, object })?
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Keys of object stores, parts and orphans have no index by id, and appear as `#id` in their bucket.
fn path_of(rows: &impl Rows, file: FileId) -> Result<Option<String>> {
    let Some(volume) = locations::get(rows, file.bucket, 0)?.and_then(|bucket| bucket.dir) else {
        return Ok(None);
    };
    let key = tables::id_key(volume.volume_id, file.bucket, file.object);
    if rows.get_raw(tables::DELETED, &key)?.is_some() {
        return Ok(None);
    }
    let located = locations::get(rows, file.object, file.bucket)?
        .and_then(|InodeRef { dir, name, .. }| Some((dir?.parent_id, name.to_vec())));
    let (parent_id, name) = links::first(rows, file)?
        .or(located)
        .unwrap_or_else(|| (file.bucket, format!("#{}", file.object).into_bytes()));
    let dir = DirRef {
        bucket_id: file.bucket,
        parent_id,
        ..volume
    };
    let name = String::from_utf8_lossy(&name);
    Ok(paths::directory(rows, &dir).map(|above| format!("{above}/{name}")))
}
