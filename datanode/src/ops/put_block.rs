//! PutBlock: commits the data written so far.

use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    GetCommittedBlockLengthResponseProto, PutBlockRequestProto, PutBlockResponseProto,
};

use super::{Call, committed_length};
use crate::chunk::Chunk;
use crate::container::on_container;
use crate::error::{OpError, OpResult};
use crate::ops::Turn;
use crate::pipeline::Proposal;
use crate::tokens::Access;
use crate::volume::Lane;

pub(super) async fn run(
    call: &Call,
    request: PutBlockRequestProto,
    turn: Turn,
) -> OpResult<Response> {
    let mut turn = turn;
    // Earlier chunks may still be in flight to the other members.
    turn.wait_for_all().await;
    let committed_block_length = commit(call, request).await?;
    Ok(Response::PutBlock(PutBlockResponseProto {
        committed_block_length,
    }))
}

/// Commits a block, for a PutBlock on its own or piggybacked on a WriteChunk.
pub(super) async fn commit(
    call: &Call,
    request: PutBlockRequestProto,
) -> OpResult<GetCommittedBlockLengthResponseProto> {
    let data = &request.block_data;
    let block = data.block_id;
    let ends = data.chunks.iter().map(|c| c.offset.saturating_add(c.len));
    let size = data.size.and_then(|size| u64::try_from(size).ok());
    let logical = request.stripes.as_ref().map(|it| it.block_group_len);
    let max_offset = ends.chain(size).chain(logical).max().unwrap_or(0);
    let grant = call.authorize_block(&block, Access::Write(max_offset))?;
    let chunks: Vec<Chunk> = data
        .chunks
        .iter()
        .map(Chunk::from_info)
        .collect::<OpResult<_>>()?;
    if block.replica_index() != 0 {
        return commit_unit(call, request, chunks).await;
    }

    let base = new_proposal(call, block.local_id, chunks, grant.is_staged);
    let proposal = Proposal {
        size: size.unwrap_or(base.size),
        flags: data.flags.unwrap_or(0),
        sync: request.sync.unwrap_or(false),
        eof: request.eof.unwrap_or(true),
        ..base
    };
    propose(call, proposal).await
}

/// Returns the proposal of a durable commit that ends the block with `chunks`.
pub(super) fn new_proposal(
    call: &Call,
    local: i64,
    chunks: Vec<Chunk>,
    is_staged: bool,
) -> Proposal {
    Proposal {
        pipeline: call.pipeline.clone(),
        container: call.container,
        local,
        size: chunks.last().map_or(0, Chunk::end),
        flags: 0,
        chunks,
        sync: true,
        flushed: Vec::new(),
        is_staged,
        eof: true,
    }
}

/// Commits a replicated block. The caller has checked the token.
pub(super) async fn propose(
    call: &Call,
    proposal: Proposal,
) -> OpResult<GetCommittedBlockLengthResponseProto> {
    if let Some(container) = call.containers().find(call.container) {
        container.check_index(0)?;
    }
    let local = proposal.local;
    let done = Box::pin(call.dispatcher.committer.commit_block(proposal)).await?;
    Ok(committed_length(
        call.container,
        local,
        done.length,
        done.bcsid,
    ))
}

/// Commits on this datanode alone. The writer does so on each unit.
async fn commit_unit(
    call: &Call,
    request: PutBlockRequestProto,
    cells: Vec<Chunk>,
) -> OpResult<GetCommittedBlockLengthResponseProto> {
    let (block, eof) = (request.block_data.block_id, request.eof.unwrap_or(true));
    let container = call.containers().holder_of(&block)?;
    let stripes = request
        .stripes
        .ok_or_else(|| OpError::malformed("the commit of a unit must describe its stripes"))?;
    let length = on_container(&container, Lane::Sync, move |container| {
        let length = container.commit_stripes(block.local_id, &stripes, &cells)?;
        if eof {
            container.finish_block(block.local_id);
        }
        Ok(length)
    })
    .await?;
    if container.is_full() {
        call.containers().mark_changed(call.container);
    }
    Ok(committed_length(call.container, block.local_id, length, 0))
}
