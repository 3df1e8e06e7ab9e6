//! The common parts of the writers of replicated and of striped blocks.

use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::{
    ChecksumData, ChunkInfo, ContainerCommandRequestProto as Request, Type,
};
use ozone_proto::namespace::{BlockSource, Extent, extent::Source};
use ozone_rpc::liveness::Liveness;
use tokio::time::Instant;

use crate::config::BlockConfig;
use crate::datanodes::Datanodes;
use crate::error::BlockError;
use crate::location::{LocatedBlock, Member};
use crate::streams::PendingCall;
use crate::write::chunk_builder::Chunk;

/// A sequential block is sealed at this multiple of the seal age: a slow stream then needs fewer blocks and extents.
const SEQUENTIAL_AGE_FACTOR: u32 = 20;
/// Stored but uncommitted bytes that trigger a `PutBlock` without a flush.
const PUT_THRESHOLD: usize = 16 << 20;

/// The outcome of one step of a block write.
#[derive(Debug)]
pub(super) enum Progress {
    /// A chunk was stored or a request is being retried. No further bytes are durable.
    Stored,
    /// A member has failed, and chunks of so many bytes go to another one.
    Resent(usize),
    /// These bytes are durable.
    Durable(Vec<DurableExtent>),
    /// The block has failed and accepts no more writes.
    Failed(BlockError),
}

/// One durable run of a chunk, ready to be committed to the OM.
#[derive(Debug)]
pub(super) struct DurableExtent {
    pub(super) seq: u64,
    pub(super) extent: Extent,
}

/// What remains of a failed block.
pub(super) struct Abandoned {
    /// The uncommitted chunks, to be written to another block.
    pub(super) chunks: Vec<Chunk>,
    pub(super) members: Vec<Arc<Liveness>>,
    /// The write needs a member that is stalled.
    pub(super) is_stalled: bool,
    pub(super) has_failed_member: bool,
}

/// A block that is being written. It keeps each chunk until that is committed.
pub(super) trait OpenBlock: Send + Sync {
    fn location(&self) -> &Arc<LocatedBlock>;

    /// Returns the number of bytes sent, without parity.
    fn length(&self) -> u64;

    fn uncommitted_bytes(&self) -> usize;

    /// Returns the lowest uncommitted sequence number. Chunks resent from a failed block may follow newer ones.
    fn first_uncommitted(&self) -> Option<u64>;

    /// Seals a block that is old, or that is long and holds scattered writes.
    fn seal_if_due(&mut self, is_scattered: bool);

    /// Whether the block is sealed and all its chunks are committed.
    fn is_finished(&self) -> bool;

    /// Whether a request or a local write is in flight.
    fn is_waiting(&self) -> bool;

    /// Sends a `PutBlock` once enough bytes are stored. With `all`, also once every chunk is stored.
    fn put_if_due(&mut self, all: bool);

    /// Waits for the next reply and handles it. Cancel safe.
    fn progress(&mut self) -> BoxFuture<'_, Progress>;

    /// Ends the use of a failed block.
    fn abandon(&mut self) -> Abandoned;

    fn has_uncommitted(&self) -> bool {
        self.first_uncommitted().is_some()
    }

    /// Returns a reference to the end of the durable data.
    fn durable_end(&self) -> BlockSource {
        BlockSource {
            offset: self.length() - self.uncommitted_bytes() as u64,
            ..self.location().source()
        }
    }
}

pub(super) fn is_seal_due(
    config: &BlockConfig,
    length: u64,
    opened: Instant,
    is_scattered: bool,
) -> bool {
    if is_scattered {
        length >= config.seal_size || opened.elapsed() >= config.seal_age
    } else {
        opened.elapsed() >= config.seal_age * SEQUENTIAL_AGE_FACTOR
    }
}

pub(super) fn put_threshold(config: &BlockConfig) -> usize {
    PUT_THRESHOLD.min(config.write_window / 2)
}

/// Sends a `WriteChunk` or a `PutBlock`.
pub(super) fn start(
    datanodes: &Datanodes,
    location: &LocatedBlock,
    member: &Member,
    body: Body,
) -> PendingCall {
    let command = match body {
        Body::WriteChunk(_) => Type::WriteChunk,
        _ => Type::PutBlock,
    };
    let request = Request {
        cmd_type: command.into(),
        container_id: location.container as i64,
        pipeline_id: Some(location.pipeline.clone()),
        encoded_token: Some(location.token.clone()),
        body: Some(body),
        ..Default::default()
    };
    let timeout = datanodes.config.write_timeout;
    datanodes.streams.start(member, request, timeout)
}

pub(super) fn chunk_info(
    location: &LocatedBlock,
    offset: u64,
    length: usize,
    checksum_data: ChecksumData,
) -> ChunkInfo {
    ChunkInfo {
        chunk_name: format!("{}_chunk_{offset}", location.local),
        offset,
        len: length as u64,
        metadata: Vec::new(),
        checksum_data,
        stripe_checksum: None,
    }
}

/// Returns the extents of a chunk that is committed at `offset` of its block.
pub(super) fn extents(
    location: &LocatedBlock,
    chunk: &Chunk,
    offset: u64,
    bcsid: u64,
) -> Vec<DurableExtent> {
    let runs = chunk.runs.iter().map(|run| {
        let source = BlockSource {
            offset: offset + run.offset,
            bcsid,
            secret: run.secret.map(|secret| secret.moved(0, offset)),
            ..location.source()
        };
        DurableExtent {
            seq: chunk.seq,
            extent: Extent {
                file_offset: run.file_offset,
                length: run.length,
                source: Some(Source::Block(source)),
            },
        }
    });
    runs.collect()
}
