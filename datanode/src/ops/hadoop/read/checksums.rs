//! Finds the checksums of a virtual block. Data is read only where no stored checksum fits.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use ozone_blockio::extents::parts;
use ozone_common::checksum::Checksums;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockSource, Extent};
use ozone_proto::virtual_block::MapPage;
use ozone_telemetry::metric;

use super::layout::{Layout, PlannedChunk};
use super::reader::{Attempt, Reader};
use crate::chunk::Chunk;
use crate::error::OpResult;
use crate::ops::Call;

const CONCURRENT_READS: usize = 4;

/// Returns all chunks of the block.
pub(super) async fn chunks(call: &Call, reader: &Reader<'_>) -> OpResult<Vec<Chunk>> {
    let (window, planned) = layout(reader).await?.into_chunks();
    let mut chunks = Vec::with_capacity(planned.len());
    for group in planned.chunks(CONCURRENT_READS) {
        let unknown = group.iter().filter(|chunk| chunk.crcs.is_none());
        let bytes = unknown.map(|it| it.range.end - it.range.start).sum();
        call.reserve(None, bytes).await?;
        let work: Vec<_> = group
            .iter()
            .map(|chunk| complete(reader, chunk, window))
            .collect();
        chunks.extend(try_join_all(work).await?);
    }
    Ok(chunks)
}

async fn complete(reader: &Reader<'_>, chunk: &PlannedChunk, window: u32) -> OpResult<Chunk> {
    let crcs = match &chunk.crcs {
        Some(known) => known.clone(),
        None => {
            let data = reader.read(chunk.range.clone()).await?;
            metrics::counter!(metric::DATANODE_CHECKSUM_READ_BYTES).increment(data.len() as u64);
            Checksums::compute(&data, window).crcs
        }
    };
    Ok(Chunk {
        offset: chunk.range.start,
        len: (chunk.range.end - chunk.range.start) as u32,
        window,
        crcs: crcs.into_iter().flat_map(u32::to_be_bytes).collect(),
        dead: Bytes::new(),
    })
}

async fn layout(reader: &Reader<'_>) -> OpResult<Layout> {
    let range = reader.block.range();
    let (mut layout, mut start, mut attempt) = (
        Layout::new(reader.block.length),
        range.start,
        Attempt::Known,
    );
    while start < range.end {
        let page = reader.page(start, attempt).await?;
        let mut extents = parts(&page.extents, start, page.end);
        extents
            .iter_mut()
            .for_each(|extent| extent.file_offset -= range.start);
        match (stored_runs(reader, &page, &extents).await, attempt.next()) {
            (Ok(runs), _) => layout.merge(runs),
            (Err(_), Some(next)) => {
                attempt = next;
                continue;
            }
            // The data is read instead, which reports a lasting fault.
            (Err(_), None) => {}
        }
        let mut at = start - range.start;
        for extent in &extents {
            layout.add_hole(at..extent.file_offset);
            at = extent.file_offset + extent.length;
        }
        layout.add_hole(at..page.end - range.start);
        (start, attempt) = (page.end, Attempt::Known);
    }
    Ok(layout)
}

/// Collects the stored checksums of `extents`, whose offsets are relative to the virtual block.
async fn stored_runs(reader: &Reader<'_>, page: &MapPage, extents: &[Extent]) -> OpResult<Layout> {
    let mut layout = Layout::new(reader.block.length);
    let mut blocks: BTreeMap<_, Vec<(&Extent, BlockSource)>> = BTreeMap::new();
    for extent in extents {
        if let Some(Source::Block(source)) = extent.source
            && source.secret.is_none()
            && layout.is_worth_a_run(extent.length)
        {
            blocks
                .entry((source.container, source.local))
                .or_default()
                .push((extent, source));
        }
    }
    for uses in blocks.values() {
        let (mut first, mut end) = (uses[0].1, 0);
        for (extent, source) in uses {
            first.offset = first.offset.min(source.offset);
            first.bcsid = first.bcsid.max(source.bcsid);
            end = u64::max(end, source.offset + extent.length);
        }
        let chunks = reader.stored_chunks(page, first, end).await?;
        for (extent, source) in uses {
            layout.add_stored(
                extent.file_offset,
                source.offset..source.offset + extent.length,
                &chunks,
            );
        }
    }
    Ok(layout)
}
