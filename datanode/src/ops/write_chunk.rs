//! WriteChunk: stores uncommitted data on this datanode and on the members that the client lists.
//!
//! The checksums are verified first. The chunk is then forwarded to the next member and written locally in parallel, in
//! arrival order per block. The response omits members that failed; the client decides whether enough remain.
//!
//! A member with a stalled disk skips its write if the others form a quorum, and fetches the data later. Otherwise it
//! waits, so that slow disks on all members cause a delay and not an error.
//!
//! A chunk can carry its commit (docs/design/data-path.md). Leader A forwards it to B, and B to C. Each fsyncs it, and says so in its
//! response, and A proposes the commit at once. If the fsync of C is late, C responds without it. A then asks all members
//! as for a PutBlock, and proceeds with the answers of A and B.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    CommitRefusal, DatanodeBlockId, Result as Code, Type, WriteChunkRequestProto,
    WriteChunkResponseProto,
};
use ozone_rpc::load::Work;
use ozone_telemetry::metric;

use super::{Call, count_failure, put_block, record_duration};
use crate::chunk::Chunk;
use crate::container::{Container, DataStatus, ExpectedData, on_container};
use crate::error::{OpError, OpResult};
use crate::ops::Turn;
use crate::peer::{Forward, Forwarded};
use crate::pipeline::{Pipeline, Proposal};
use crate::tokens::{Access, Grant};
use crate::volume::{Lane, run_blocking};

/// Chunks up to this size are verified on the async thread.
pub(super) const MAX_INLINE_VERIFY_BYTES: usize = 64 << 10;
/// Pacing: how long a response waits for the fsync of its chunk. The chain waits for all members, but a commit needs only
/// a quorum.
const FLUSH_WAIT: Duration = Duration::from_millis(10);

pub(super) async fn run(
    call: &Call,
    request: WriteChunkRequestProto,
    turn: Turn,
) -> OpResult<Response> {
    let block = request.block_id;
    let info = request
        .chunk_data
        .ok_or_else(|| OpError::malformed("no chunk"))?;
    let grant =
        call.authorize_block(&block, Access::Write(info.offset.saturating_add(info.len)))?;
    let data = request
        .data
        .ok_or_else(|| OpError::malformed("chunk without data"))?;
    let chunk = verified(Chunk::from_info(&info)?, &data).await?;
    // Only SCM creates a unit.
    let may_create = request.container_auto_create != Some(false) && block.replica_index() == 0;
    let pipeline = pipeline(call, may_create)?;
    let upstream = request.upstream.unwrap_or(0);

    let mut turn = turn;
    turn.wait().await;
    let next = next_members(call, pipeline.as_deref(), &request.forward);
    let forward = Forward {
        peers: call.dispatcher.peers.clone(),
        container: call.container,
        pipeline: call.pipeline.clone(),
        token: call.token.clone(),
        block,
        chunk: info,
        data: data.clone(),
        uncached: request.uncached,
        flush: request.flush,
        upstream: upstream.saturating_add(1),
    };
    let downstream = forward.start(next);
    let quorum = pipeline.as_ref().map_or(usize::MAX, |it| it.quorum());
    let is_staged = grant.is_staged;
    let commit_quorum = pipeline.map_or(usize::MAX, |it| it.commit_quorum(is_staged));
    let commit = request.commit.map(|commit| (chunk.clone(), commit.eof()));
    let to_flush = (request.flush == Some(true)).then(|| chunk.clone());
    let local_flush = async {
        match to_flush {
            Some(chunk) => flush(call, block.local_id, chunk).await,
            None => false,
        }
    };
    let needed = quorum.saturating_sub(upstream as usize);
    let local_write = write(
        call,
        block,
        chunk,
        data,
        grant,
        request.uncached == Some(true),
    );
    let (local_write, forwarded) = store(
        call,
        (pin!(local_write), pin!(local_flush)),
        (pin!(downstream.outcome()), needed),
        &mut turn,
    )
    .await;
    let mut response = respond(call, local_write, forwarded)?;
    if let Some(put) = request.block {
        turn.wait_for_all().await;
        response.committed_block_length = Some(put_block::commit(call, put).await?);
    } else if let Some((chunk, eof)) = commit
        && response.stored.len() >= commit_quorum
    {
        let proposal = Proposal {
            flushed: match response.flushed() {
                true => response.stored.clone(),
                false => Vec::new(),
            },
            eof,
            ..put_block::new_proposal(call, block.local_id, vec![chunk], is_staged)
        };
        commit_chunk(call, proposal, &mut response).await;
    }
    Ok(Response::WriteChunk(response))
}

/// Combines the results of [`store`]. Fails if no member has the chunk.
fn respond(
    call: &Call,
    local_write: OpResult<bool>,
    forwarded: Forwarded,
) -> OpResult<WriteChunkResponseProto> {
    let Forwarded {
        mut stored,
        mut full,
        mut has_unflushed,
    } = forwarded;
    match local_write {
        Ok(is_flushed) => {
            has_unflushed |= !is_flushed;
            stored.insert(0, call.datanode().to_string());
        }
        Err(error) if stored.is_empty() => return Err(error),
        Err(error) => {
            full = full.saturating_add(u32::from(error.code == Code::DiskOutOfSpace));
            tracing::warn!(container = call.container, %error, "local chunk write failed, but other members stored the chunk");
        }
    }
    Ok(WriteChunkResponseProto {
        stored,
        full_members: (full > 0).then_some(full),
        flushed: (!has_unflushed).then_some(true),
        ..Default::default()
    })
}

/// Adds the outcome of a commit to `response`. The metrics count it as a PutBlock.
async fn commit_chunk(call: &Call, proposal: Proposal, response: &mut WriteChunkResponseProto) {
    let (name, clock) = (Type::PutBlock.as_str_name(), &call.dispatcher.clock);
    let started = clock.monotonic();
    match put_block::propose(call, proposal).await {
        Ok(committed) => response.committed_block_length = Some(committed),
        Err(error) => {
            count_failure(name, &error);
            response.refusal = Some(CommitRefusal {
                result: error.code.into(),
                message: error.message,
                leader_uuid: error.leader,
            });
        }
    }
    record_duration(name, clock.monotonic().saturating_sub(started));
}

/// Fsyncs a block that ends with `chunk`, and returns whether that has succeeded in time. A late fsync continues.
async fn flush(call: &Call, local: i64, chunk: Chunk) -> bool {
    let Some(container) = call.containers().find(call.container) else {
        return false;
    };
    let volume = container.volume();
    let is_slow = volume.io().is_stalled(Lane::Sync) || volume.sync_times().typical() > FLUSH_WAIT;
    let expected = ExpectedData {
        committed: chunk.offset,
        chunks: vec![chunk],
    };
    let sync = move |container: &Container| container.check_data(local, &expected, true);
    tokio::select! {
        biased;
        status = on_container(&container, Lane::Sync, sync) => matches!(status, Ok(DataStatus::Present)),
        () = std::future::ready(()), if is_slow => false,
        () = call.dispatcher.clock.sleep(FLUSH_WAIT) => false,
    }
}

async fn verified(chunk: Chunk, data: &Bytes) -> OpResult<Chunk> {
    if data.len() <= MAX_INLINE_VERIFY_BYTES {
        chunk.verify(data)?;
        return Ok(chunk);
    }
    let data = data.clone();
    run_blocking(move || chunk.verify(&data).map(|()| chunk)).await
}

/// Waits for the local write and the downstream members. Skips a stalled disk if `needed` downstream members have the
/// chunk. The local result says whether `local_flush` has succeeded too.
async fn store(
    call: &Call,
    (mut local_write, local_flush): (
        impl Future<Output = OpResult<()>> + Unpin,
        impl Future<Output = bool>,
    ),
    (downstream, needed): (impl Future<Output = Forwarded>, usize),
    turn: &mut Turn,
) -> (OpResult<bool>, Forwarded) {
    tokio::select! {
        // Never start a write on a disk that is already stalled.
        biased;
        () = call.dispatcher.storage.wait_write_stall(call.container) => {}
        written = &mut local_write => {
            turn.release();
            let flushed = async {
                written?;
                Ok(local_flush.await)
            };
            return futures::future::join(flushed, downstream).await;
        }
    }
    let forwarded = downstream.await;
    let written = match forwarded.stored.len() >= needed {
        true => {
            metrics::counter!(metric::DATANODE_CHUNKS_SKIPPED).increment(1);
            Err(OpError::new(Code::IoException, "the disk is stalled"))
        }
        false => local_write.await.map(|()| false),
    };
    turn.release();
    (written, forwarded)
}

/// Returns the request's pipeline, or `None` if it is not open here. Fails if the container is missing and must not be
/// created.
fn pipeline(call: &Call, may_create: bool) -> OpResult<Option<Arc<Pipeline>>> {
    let pipeline = call.dispatcher.pipelines.get(&call.pipeline);
    match call.containers().get(call.container) {
        Ok(_) => Ok(pipeline.ok()),
        Err(missing) if !may_create => Err(missing),
        // A container on a datanode outside the pipeline would look like a valid replica.
        Err(_) => pipeline.map(Some),
    }
}

/// Returns the other pipeline members in `named`, deduplicated and with the addresses from SCM. A client must not be
/// able to make this datanode connect to an arbitrary host or forward a chunk in a loop.
fn next_members(
    call: &Call,
    pipeline: Option<&Pipeline>,
    named: &[DatanodeDetailsProto],
) -> Vec<DatanodeDetailsProto> {
    let members = pipeline.into_iter().flat_map(|pipeline| &pipeline.members);
    let mut others: Vec<_> = members.filter(|m| m.uuid != call.datanode()).collect();
    let take = |named: &DatanodeDetailsProto| {
        let at = others.iter().position(|m| m.details.uuid == named.uuid)?;
        Some(others.swap_remove(at).details.clone())
    };
    named.iter().filter_map(take).collect()
}

async fn write(
    call: &Call,
    block: DatanodeBlockId,
    chunk: Chunk,
    data: Bytes,
    grant: Grant,
    uncached: bool,
) -> OpResult<()> {
    let id = call.container;
    let container = match call.containers().get(id) {
        Ok(container) => container,
        Err(missing) if block.replica_index() != 0 => return Err(missing),
        Err(_) => {
            let (storage, pipeline) = (call.dispatcher.storage.clone(), call.pipeline.clone());
            let required_space = u64::from(!grant.is_copy);
            run_blocking(move || storage.get_or_create_container(id, &pipeline, required_space))
                .await?
        }
    };
    container.check_index(block.replica_index())?;
    let written = Work::Written(data.len() as u64);
    call.count(written);
    let traffic = call.dispatcher.storage.traffic();
    traffic.count_on_disk(container.volume(), written);
    let work = move |container: &Container| {
        if grant.is_copy {
            container.write_copied_chunk(block.local_id, &chunk, &data)
        } else if uncached {
            container.write_uncached_chunk(block.local_id, &chunk, &data)
        } else {
            container.write_chunk(block.local_id, &chunk, &data)
        }
    };
    on_container(&container, Lane::Write, work).await
}
