//! Writes of blocks: a stream over many blocks, or one small block.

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

/// Writes `data` as the only chunk of a block, and makes it durable on a quorum. After an error, the caller must retry
/// with a new block.
pub async fn write_block(
    datanodes: &Arc<Datanodes>,
    location: &BlockLocation,
    data: Bytes,
) -> Result<BlockSource> {
    let mut block = PipelineWriter::new(datanodes.clone(), Arc::new(LocatedBlock::new(location)?));
    let mut builder = ChunkBuilder::default();
    builder.push(0, data);
    block.prepare().await;
    block.send(builder.build(1, datanodes.config.bytes_per_checksum));
    let durable = loop {
        match block.progress().await {
            Progress::Stored => block.put_if_due(true),
            Progress::Durable(mut durable) => break durable.pop(),
            Progress::Failed(error) => return Err(error),
        }
    };
    match durable.and_then(|durable| durable.extent.source) {
        Some(Source::Block(source)) => Ok(source),
        _ => Err(BlockError::protocol(
            "datanode",
            "PutBlock committed no data",
        )),
    }
}
