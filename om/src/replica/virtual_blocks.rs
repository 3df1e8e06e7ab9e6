//! The maps of virtual blocks, for the datanodes that assemble them (ADR 35).
//!
//! A token names one version of a file, and all maps of that version have the same content. Any OM may therefore
//! answer, without a read barrier.

use std::collections::BTreeSet;
use std::ops::Range;

use ozone_blockio::extents::{end_of, parts};
use ozone_common::checksum::crc32c;
use ozone_common::ids::BlockId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{DirRef, Extent, GetExtentsRequest};
use ozone_proto::om::Status;
use ozone_proto::virtual_block::{GetMapRequest, MapPage, VirtualBlock};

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
        let block = self.blocks.tokens.verify_virtual(&request.token, id)?;
        if !block.range().contains(&request.offset) {
            return Err(refuse::invalid(format!(
                "offset {} is outside of block {id}",
                request.offset
            )));
        }
        let range = request.offset..block.range().end;
        let mut page = match self.current_map(&block, range.clone()).await? {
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
        page.pipelines = self
            .blocks
            .best_pipelines(containers(&page.extents), request.fresh_locations)
            .await?;
        Ok(page)
    }

    /// Returns `None` if the file is gone or has another version.
    async fn current_map(
        &self,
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
        let version = found
            .inode
            .and_then(|inode| inode.row)
            .map(|row| row.data_version);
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
        Ok((version == Some(block.data_version)).then_some(page))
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
            query(&state.checkpoints.open(&snapshot)?)
        })
        .await
    }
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
