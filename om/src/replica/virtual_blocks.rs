//! The maps of virtual blocks, for the datanodes that assemble them (docs/design/data-path.md).
//!
//! A token names one version of a file, and all maps of that version have the same content. Any OM may therefore
//! answer, without a read barrier.

use std::collections::BTreeSet;
use std::ops::Range;

use ozone_blockio::extents::{end_of, parts};
use ozone_common::checksum::crc32c;
use ozone_common::ids::BlockId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{DirRef, Extent, GetExtentsRequest, InodeRow};
use ozone_proto::om::Status;
use ozone_proto::virtual_block::{FIRST_CONTAINER, GetMapRequest, MapPage, VirtualBlock};
use sha2::{Digest, Sha256};

use crate::access::disabled;
use crate::error::{OmError, Result, refuse};
use crate::replica::Replica;
use crate::state::reads::inode;
use crate::state::snapshots;
use crate::store::rows::Rows;

/// The capacity of [`Replica::opened_maps`].
pub(crate) const OPENED_MAP_BYTES: usize = 32 << 20;
const PAGE_EXTENTS: u32 = 4096;

impl Replica {
    /// Returns a page of the map of the virtual block that the request's token describes.
    pub(crate) async fn virtual_map(&self, request: &GetMapRequest) -> Result<MapPage> {
        let id = BlockId::new(request.container, request.local);
        let (block, user) = self.blocks.tokens.verify_virtual(&request.token, id)?;
        self.read_cached(move |rows| disabled::check(rows, &user))
            .await?;
        if !block.range().contains(&request.offset) {
            return Err(refuse::invalid(format!(
                "offset {} is outside of block {id}",
                request.offset
            )));
        }
        let range = request.offset..block.range().end;
        let mut page = match self.current_map(id, &block, range.clone()).await? {
            Some(page) => page,
            // The blocks of an older version stay for the grace period at least.
            None => {
                let opened = self.opened_maps.get(&id);
                let map = opened.as_deref().or(block.map.as_ref()).ok_or_else(|| {
                    OmError::refused(
                        Status::Stale,
                        "the file has changed since it was opened: open it again",
                    )
                })?;
                page_of(&map.extents, range)
            }
        };
        self.reveal(&mut page.extents, None).await?;
        page.pipelines = self
            .blocks
            .best_pipelines(containers(&page.extents), request.fresh_locations)
            .await?;
        Ok(page)
    }

    /// Returns `None` if the file is gone, or may have other bytes in `range`.
    async fn current_map(
        &self,
        id: BlockId,
        block: &VirtualBlock,
        range: Range<u64>,
    ) -> Result<Option<MapPage>> {
        let dir = block
            .file
            .as_ref()
            .and_then(|file| file.dir)
            .unwrap_or_default();
        let request = GetExtentsRequest {
            r#ref: block.file.clone(),
            offset: range.start,
            length: range.end - range.start,
            limit: PAGE_EXTENTS,
            ..Default::default()
        };
        let found = match self
            .read_tree(dir, move |rows| inode::get_extents(&request, &rows))
            .await
        {
            Err(error) if error.is_refusal() => return Ok(None),
            found => found?,
        };
        let row = found.inode.and_then(|inode| inode.row).unwrap_or_default();
        let end = found
            .extents
            .last()
            .filter(|_| found.more)
            .map_or(range.end, end_of);
        let page = MapPage {
            extents: found.extents,
            end,
            ..Default::default()
        };
        let is_same_file = id == block_id(&row, block.data_version, &block.range());
        // Appends under hsync leave no stamp and no hole. Other writes leave a stamp, and a purge leaves holes.
        let has_only_grown = row.data_version > block.data_version
            && row.content_stamp.is_none()
            && covers(&page.extents, range.start..end);
        let has_same_bytes = row.data_version == block.data_version || has_only_grown;
        Ok((is_same_file && has_same_bytes).then_some(page))
    }

    /// Reads the live tree or the snapshot that `dir` belongs to, on a blocking thread.
    pub(crate) async fn read_tree<T: Send + 'static>(
        &self,
        dir: DirRef,
        query: impl FnOnce(&dyn Rows) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let state = self.state.clone();
        self.read(move |store| {
            let live = store.view();
            if dir.snapshot == 0 {
                return query(&live);
            }
            let snapshot = snapshots::at(&live, dir.bucket(), dir.snapshot)?;
            query(&state.checkpoints.open(&snapshot, &live)?)
        })
        .await
    }
}

fn covers(extents: &[Extent], range: Range<u64>) -> bool {
    let mapped = parts(extents, range.start, range.end);
    mapped.iter().map(|part| part.length).sum::<u64>() == range.end - range.start
}

/// Returns the id of a range of one version of `file`. After a failed read the client looks for the same id.
pub(crate) fn block_id(file: &InodeRow, data_version: u64, range: &Range<u64>) -> BlockId {
    // The birth time tells files apart if a restored OM assigns the other numbers again.
    let content = [
        file.object_id,
        file.btime_ns,
        data_version,
        range.start,
        range.end,
    ];
    let hash = digest(content.map(u64::to_be_bytes).as_flattened());
    BlockId::new(
        FIRST_CONTAINER.cast_unsigned() | (hash >> 66) as u64,
        hash as u64 >> 1,
    )
}

/// A hash that all OMs compute alike.
pub(crate) fn digest(data: &[u8]) -> u128 {
    Sha256::digest(data)
        .iter()
        .fold(0, |hash: u128, byte| hash << 8 | u128::from(*byte))
}

/// Returns the page for a range of the file. `extents` must be complete in that range.
pub(crate) fn page_of(extents: &[Extent], range: Range<u64>) -> MapPage {
    let mut extents = parts(extents, range.start, range.end);
    for extent in &mut extents {
        if let Some(Source::Inline(inline)) = &mut extent.source {
            inline.crc32c = Some(crc32c(&inline.data));
        }
    }
    MapPage {
        extents,
        end: range.end,
        ..Default::default()
    }
}

/// Returns the containers that `extents` refer to.
pub(crate) fn containers(extents: &[Extent]) -> BTreeSet<u64> {
    let container = |extent: &Extent| match &extent.source {
        Some(Source::Block(block)) => Some(block.container),
        _ => None,
    };
    extents.iter().filter_map(container).collect()
}
