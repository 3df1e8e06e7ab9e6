//! Virtual blocks: ranges of files, which this datanode assembles from blocks, inline data and holes (ADR 35).
//!
//! The id of a virtual block determines its content, so cached maps and checksums never become wrong. A map can only
//! point to data that has moved, and is then fetched again.

mod checksums;
mod layout;
mod reader;

use std::sync::Arc;

use bytes::Bytes;
use ozone_common::cache::Cache;
use ozone_common::ids::BlockId;
use ozone_proto::hdds::datanode::{BlockData, DatanodeBlockId, Result as Code};
use ozone_proto::virtual_block::{FIRST_CONTAINER, MapPage};
use ozone_rpc::channel::Channels;
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;

use self::reader::Reader;
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};
use crate::ops::Call;

const MAP_CACHE_BYTES: usize = 64 << 20;
const CHUNK_CACHE_BYTES: usize = 16 << 20;
const REDIRECT_CACHE_BYTES: usize = 1 << 20;

/// The state that all reads of virtual blocks share.
pub(crate) struct VirtualBlocks {
    channels: Channels,
    /// By block, and by the file offset at which the page starts.
    pages: Cache<(BlockId, u64), Arc<MapPage>>,
    /// A request that is repeated after a timeout joins the running computation.
    chunks: Cache<BlockId, Arc<OnceCell<Vec<Chunk>>>>,
    /// The digests of the tokens that [`redirect`] has refused.
    redirected: Cache<Vec<u8>, ()>,
}

impl VirtualBlocks {
    /// `channels` connect to OMs and datanodes.
    pub(crate) fn new(channels: Channels) -> Self {
        Self {
            channels,
            pages: Cache::new(MAP_CACHE_BYTES),
            chunks: Cache::new(CHUNK_CACHE_BYTES),
            redirected: Cache::new(REDIRECT_CACHE_BYTES),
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
    let cache = &call.node.virtual_blocks.chunks;
    let cell = cache.get(&reader.id).unwrap_or_else(|| {
        let cell = Arc::new(OnceCell::new());
        cache.insert(reader.id, cell.clone(), 0);
        cell
    });
    let chunks = cell.get_or_try_init(|| checksums::chunks(&reader)).await?;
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

/// Returns `length` verified bytes at `offset` of a virtual block.
pub(crate) async fn read(
    call: &Call,
    block: DatanodeBlockId,
    (offset, length): (u64, u64),
) -> OpResult<Bytes> {
    let reader = Reader::authorize(call, &block)?;
    let (end, size) = (offset.saturating_add(length), reader.block.length);
    if end > size {
        return Err(OpError::malformed(format!(
            "block {} has {size} bytes, requested {offset} to {end}",
            reader.id
        )));
    }
    if call.is_for_another_datanode() {
        redirect(call, &reader.block.first_datanode).await?;
    }
    reader.read(offset..end).await
}

/// Refuses a token once if the datanode at `first` is paused, so that the client fetches a new location. Otherwise it
/// would try that datanode first for each read, and wait for its whole timeout.
async fn redirect(call: &Call, first: &str) -> OpResult<()> {
    let state = &call.node.virtual_blocks;
    let Ok(liveness) = state.channels.liveness(first) else {
        return Ok(());
    };
    if liveness.responds().await || !liveness.is_unresponsive() {
        return Ok(());
    }
    let token = Sha256::digest(call.token.as_deref().unwrap_or_default()).to_vec();
    if state.redirected.get(&token).is_some() {
        return Ok(());
    }
    state.redirected.insert(token, (), 0);
    // After any other result the client tries all datanodes again before it calls the OM.
    let text = format!("datanode {first} does not respond: fetch the block's location again");
    Err(OpError::new(Code::BlockTokenVerificationFailed, text))
}
