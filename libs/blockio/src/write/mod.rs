//! Writes of blocks: a stream over many blocks, or one block from memory.

mod allocator;
mod chunk_builder;
mod pipeline;
mod short_circuit;
mod writer;

use std::sync::Arc;

use bytes::Bytes;
use ozone_proto::namespace::{BlockLocation, BlockSource, extent::Source};

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::LocatedBlock;
use chunk_builder::ChunkBuilder;
use pipeline::{PipelineWriter, Progress};

pub use allocator::BlockAllocator;
pub use chunk_builder::inline_extents;
pub use writer::BlockWriter;

/// Writes `data` as the whole of a block, and makes it durable on a quorum. After an error, the caller must retry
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
    let mut block = PipelineWriter::new(datanodes.clone(), Arc::new(LocatedBlock::new(location)?));
    let mut builder = ChunkBuilder::default();
    block.prepare().await;
    while !data.is_empty() {
        builder.push(
            0,
            data.split_to(data.len().min(datanodes.config.chunk_size)),
        );
        block.send(builder.build(0, window));
        tokio::task::yield_now().await;
    }
    let mut last = None;
    while block.has_uncommitted() {
        match block.progress().await {
            Progress::Stored => {}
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
