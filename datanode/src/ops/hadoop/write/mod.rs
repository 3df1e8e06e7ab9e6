//! Writes a block through its pipeline for a Hadoop client, which talks to one datanode only (docs/design/data-path.md).
//!
//! The client has one request in flight, and keeps all data until a PutBlock succeeds. WriteChunk therefore responds
//! before the chunk is stored, and PutBlock after a quorum has fsynced and committed all chunks.

mod checksums;
mod pending;
mod relay;

use std::time::Duration;

use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    BlockData, ChunkInfo, PutBlockRequestProto, Result as Code, WriteChunkRequestProto,
    WriteChunkResponseProto,
};

use crate::error::{OpError, OpResult};
use crate::ops::write_chunk::MAX_INLINE_VERIFY_BYTES;
use crate::ops::{self, Call};
use crate::tokens::Access;
use crate::volume::run_blocking;

pub(crate) use self::pending::PendingChunks;

/// Maximum number of chunks in a block. Each hsync adds one, and each PutBlock lists them all.
const MAX_CHUNKS: usize = 4096;
/// Delay of the error about a new block. The client tries only five more, and does not wait between them.
const FAILURE_DELAY: Duration = Duration::from_millis(1500);

/// Verifies a chunk, and starts to write it to all members.
pub(crate) async fn write_chunk(call: Call, request: WriteChunkRequestProto) -> OpResult<Response> {
    let (Some(info), Some(data), None) = (request.chunk_data, request.data, request.block) else {
        return Err(OpError::malformed(
            "expected a chunk with data and without a commit",
        ));
    };
    let (dispatcher, block_id) = (call.dispatcher.clone(), request.block_id);
    let grant = call.authorize_block(
        &block_id,
        Access::Write(info.offset.saturating_add(info.len)),
    )?;
    check_count(&info)?;
    let pipeline = dispatcher
        .pipelines
        .get(&call.pipeline)
        .map_err(for_client)?;
    let (digest, cipher) = (checksums::digest(&info), grant.cipher);
    let (chunk, data) = if data.len() <= MAX_INLINE_VERIFY_BYTES {
        checksums::convert(&info, &data, cipher)?
    } else {
        run_blocking(move || checksums::convert(&info, &data, cipher)).await?
    };
    let mut forward: Vec<_> = pipeline
        .members
        .iter()
        .map(|member| member.details.clone())
        .collect();
    // Chains with different entries share the streams between members, and could otherwise fill them in a cycle.
    forward.sort_by(|a, b| a.uuid.cmp(&b.uuid));
    let request = WriteChunkRequestProto {
        block_id,
        chunk_data: Some(chunk.to_info(block_id.local_id)),
        data: Some(data),
        forward,
        ..Default::default()
    };
    let needed = if grant.is_staged {
        pipeline.members.len()
    } else {
        0
    };
    let write = move |turn| {
        ozone_telemetry::request::carry(Box::pin(async move {
            check_stored(&ops::write_chunk::run(&call, request, turn).await?, needed)
        }))
    };
    let disk = dispatcher.disk_of(block_id.container_id);
    dispatcher
        .hadoop_writes
        .start(&block_id, disk, (chunk, digest), write)
        .await?;
    Ok(Response::WriteChunk(WriteChunkResponseProto::default()))
}

/// Fails a chunk that cannot be committed. Its PutBlock could otherwise wait for a leader in vain.
fn check_stored(response: &Response, needed: usize) -> OpResult<()> {
    match response {
        Response::WriteChunk(written) if written.stored.len() < needed => {
            let text = format!(
                "a staged chunk is on {} of {needed} members",
                written.stored.len()
            );
            Err(OpError::new(Code::IoException, text))
        }
        _ => Ok(()),
    }
}

/// Moves the client to a new block after [`MAX_CHUNKS`]. The name of a chunk ends with its number.
fn check_count(info: &ChunkInfo) -> OpResult<()> {
    let number = info
        .chunk_name
        .rsplit_once('_')
        .and_then(|(_, number)| number.parse::<usize>().ok());
    if number.is_some_and(|number| number > MAX_CHUNKS) {
        let text = format!(
            "the block has reached its limit of {MAX_CHUNKS} chunks: continue in a new block"
        );
        return Err(OpError::new(Code::ClosedContainerIo, text));
    }
    Ok(())
}

/// Commits the chunks since the last PutBlock durably. Idempotent. `token` is that of the client.
pub(crate) async fn put_block(
    call: &Call,
    token: Option<&str>,
    request: PutBlockRequestProto,
) -> OpResult<Response> {
    if request.incremental() {
        // Another member has relayed the commit.
        return relay::here(call, request).await;
    }
    let BlockData {
        block_id,
        chunks: listed,
        ..
    } = request.block_data;
    let size = listed
        .last()
        .map_or(0, |last| last.offset.saturating_add(last.len));
    call.authorize_block(&block_id, Access::Write(size))?;
    let commit = async {
        let new = call
            .dispatcher
            .hadoop_writes
            .finish(&block_id, &listed)
            .await?;
        // The leader refuses the commit unless the new chunks extend the block to `size`.
        let put = PutBlockRequestProto {
            block_data: BlockData {
                block_id,
                chunks: new
                    .iter()
                    .map(|chunk| chunk.to_info(block_id.local_id))
                    .collect(),
                size: Some(size.cast_signed()),
                ..Default::default()
            },
            eof: request.eof,
            incremental: Some(true),
            ..Default::default()
        };
        relay::to_leader(call, token, put).await
    };
    let outcome = commit.await.map_err(for_client);
    if listed.len() == 1
        && outcome
            .as_ref()
            .is_err_and(|error| error.code == Code::IoException)
    {
        call.dispatcher.clock.sleep(FAILURE_DELAY).await;
    }
    outcome
}

/// Replaces the result codes that the client cannot parse.
pub(crate) fn for_client(error: OpError) -> OpError {
    match error.code {
        Code::PipelineNotFound => OpError::new(Code::ClosedContainerIo, error.message),
        Code::PipelineNotLeader | Code::LogNotReplayed | Code::RangeTrimmed => {
            OpError::new(Code::IoException, error.message)
        }
        _ => error,
    }
}
