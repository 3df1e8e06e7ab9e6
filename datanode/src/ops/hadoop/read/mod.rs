//! Virtual blocks: ranges of files, which this datanode assembles from blocks, inline data and holes (docs/design/data-path.md).
//!
//! The id of a virtual block determines its content, so cached maps and checksums never become wrong. A map can only
//! point to data that has moved, and is then fetched again.

mod checksums;
mod layout;
mod reader;
mod retries;

use std::sync::Arc;

use bytes::Bytes;
use ozone_common::cache::Cache;
use ozone_common::clock::Clock;
use ozone_common::ids::BlockId;
use ozone_proto::hdds::datanode::{BlockData, ChunkInfo, DatanodeBlockId};
use ozone_proto::virtual_block::{FIRST_CONTAINER, MapPage};
use ozone_rpc::channel::Channels;
use tokio::sync::OnceCell;

use self::reader::Reader;
use self::retries::Retries;
use crate::chunk::{Chunk, chunk_name};
use crate::error::{OpError, OpResult};
use crate::ops::Call;
use crate::ops::gather::Gatherer;
use crate::storage::Storage;
use crate::tokens::Tokens;

const MAP_CACHE_BYTES: usize = 64 << 20;
const CHUNK_CACHE_BYTES: usize = 16 << 20;

/// The state that all reads of virtual blocks share.
pub(crate) struct VirtualBlocks {
    channels: Channels,
    storage: Arc<Storage>,
    gatherer: Arc<Gatherer>,
    tokens: Arc<Tokens>,
    clock: Arc<dyn Clock>,

    /// By block, and by the file offset at which the page starts.
    pages: Cache<(BlockId, u64), Arc<MapPage>>,
    /// A request that is repeated after a timeout joins the running computation.
    chunks: Cache<BlockId, Arc<OnceCell<Vec<Chunk>>>>,
    retries: Retries,
}

impl VirtualBlocks {
    /// `channels` connect to OMs and datanodes.
    pub(crate) fn new(
        channels: Channels,
        storage: Arc<Storage>,
        gatherer: Arc<Gatherer>,
        tokens: Arc<Tokens>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            channels,
            storage,
            gatherer,
            tokens,
            clock,
            pages: Cache::new(MAP_CACHE_BYTES),
            chunks: Cache::new(CHUNK_CACHE_BYTES),
            retries: Retries::new(),
        }
    }
}

/// Returns whether `block` belongs to no container.
pub(crate) fn is_virtual(block: &DatanodeBlockId) -> bool {
    block.container_id >= FIRST_CONTAINER
}

/// Returns the chunks of a virtual block with their checksums.
pub(crate) async fn describe(call: &Call, block: DatanodeBlockId) -> OpResult<BlockData> {
    let reader = Reader::authorize(call, &block)?;
    call.dispatcher
        .virtual_blocks
        .retries
        .allow(call, &reader.block);
    let cache = &call.dispatcher.virtual_blocks.chunks;
    let cell = cache.get(&reader.id).unwrap_or_else(|| {
        let cell = Arc::new(OnceCell::new());
        cache.insert(reader.id, cell.clone(), 0);
        cell
    });
    let chunks = cell
        .get_or_try_init(|| checksums::chunks(call, &reader))
        .await?;
    let weight = chunks
        .iter()
        .map(|chunk| size_of::<Chunk>() + chunk.crcs.len())
        .sum();
    cache.insert(reader.id, cell.clone(), weight);
    Ok(BlockData {
        block_id: block,
        chunks: chunks
            .iter()
            .map(|chunk| chunk.to_info(block.local_id))
            .collect(),
        size: i64::try_from(reader.block.length).ok(),
        ..BlockData::default()
    })
}

/// Returns the verified bytes of a part of a chunk of a virtual block.
pub(crate) async fn read(call: &Call, block: DatanodeBlockId, part: &ChunkInfo) -> OpResult<Bytes> {
    let reader = Reader::authorize(call, &block)?;
    let offset = part.offset;
    let (end, size) = (offset.saturating_add(part.len), reader.block.length);
    if end > size {
        return Err(OpError::malformed(format!(
            "block {} has {size} bytes, requested {offset} to {end}",
            reader.id
        )));
    }
    let retries = &call.dispatcher.virtual_blocks.retries;
    if part.chunk_name == chunk_name(block.local_id, offset) {
        retries.allow(call, &reader.block);
        retries
            .avoid_paused_datanode(
                call,
                &reader.block,
                &call.dispatcher.virtual_blocks.channels,
            )
            .await?;
    } else {
        retries.check(call, &reader.block)?;
    }
    call.reserve(None, part.len).await?;
    reader.read(offset..end).await
}
