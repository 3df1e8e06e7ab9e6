//! Writes of blocks: a stream over many blocks, or one block from memory.

mod allocator;
mod block;
mod chunk_builder;
mod pipeline;
mod route;
mod stripe;
mod target;
mod writer;

use std::sync::Arc;

use bytes::Bytes;
use ozone_proto::namespace::{BlockLocation, BlockSource, extent::Source};

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::LocatedBlock;
use block::{OpenBlock, Progress};
use chunk_builder::ChunkBuilder;
use pipeline::PipelineWriter;
use stripe::StripeWriter;

pub use allocator::BlockAllocator;
pub use chunk_builder::inline_extents;
pub use writer::BlockWriter;

/// Writes `data` as the whole of a block, and makes it durable. After an error, the caller must retry
/// with a new block.
pub async fn write_block(
    datanodes: &Arc<Datanodes>,
    location: &BlockLocation,
    data: Bytes,
) -> Result<BlockSource> {
    write_block_with_window(
        datanodes,
        location,
        data,
        datanodes.config.bytes_per_checksum,
    )
    .await
}

/// Like [`write_block`], with one checksum for each `window` bytes.
pub async fn write_block_with_window(
    datanodes: &Arc<Datanodes>,
    location: &BlockLocation,
    mut data: Bytes,
    window: u32,
) -> Result<BlockSource> {
    let (location, mut builder) = (
        Arc::new(LocatedBlock::new(location)?),
        ChunkBuilder::default(),
    );
    let size = location
        .scheme
        .map_or(datanodes.config.chunk_size, |it| it.cell() as usize);
    let mut chunks = (0..data.len().div_ceil(size)).map(|_| {
        builder.push(0, data.split_to(data.len().min(size)));
        builder.build(0, window)
    });
    if let Some(scheme) = location.scheme {
        let mut block = StripeWriter::new(datanodes.clone(), location, scheme, window)?;
        while chunks.len() > 0 {
            block.send(chunks.by_ref().take(scheme.data()).collect());
            tokio::task::yield_now().await;
        }
        return commit(block).await;
    }
    let mut block = PipelineWriter::new(datanodes.clone(), location);
    while let Some(chunk) = chunks.next() {
        block.send(chunk, chunks.len() == 0);
        tokio::task::yield_now().await;
    }
    commit(block).await
}

async fn commit(mut block: impl OpenBlock) -> Result<BlockSource> {
    let mut last = None;
    while block.has_uncommitted() {
        match block.progress().await {
            Progress::Stored | Progress::Resent(_) => {}
            Progress::Durable(mut durable) => last = durable.pop(),
            Progress::Failed(error) => return Err(error),
        }
        block.put_if_due(true);
    }
    match last.and_then(|durable| durable.extent.source) {
        Some(Source::Block(source)) => Ok(BlockSource {
            offset: 0,
            ..source
        }),
        _ => Err(BlockError::protocol(
            "datanode",
            "PutBlock committed no data",
        )),
    }
}
