//! CopyRanges: gathers ranges of blocks in memory, and writes them as a new block, as a client would.
//!
//! Each source is read in ascending order, from this datanode if possible. The request names the hosts to connect to,
//! so it needs a token that only the OM uses.

use std::ops::Range;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_blockio::{
    BlockError, LocatedBlock, MAX_COPY_BYTES, MAX_COPY_RANGES, MAX_COPY_SOURCES,
    write_block_with_window,
};
use ozone_common::metric;
use ozone_proto::hdds::Pipeline;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    CopyRange, CopyRangesRequest, CopyRangesResponse, CopySource, DatanodeBlockId, Result as Code,
};
use ozone_proto::namespace::BlockLocation;

use super::Call;
use super::read_ranges::{self, MAX_BYTES, MAX_RANGES};
use crate::chunk::MIN_WINDOW;
use crate::error::{OpError, OpResult};
use crate::node::Node;
use crate::tokens::Access;

const CONCURRENT_READS: usize = 4;

/// One read of a source.
#[derive(Default)]
struct Batch {
    source: usize,
    ranges: Vec<Range<u64>>,
    /// The offset of each range in the new block.
    targets: Vec<usize>,
    bytes: u64,
}

pub(super) async fn run(call: &Call, request: CopyRangesRequest) -> OpResult<Response> {
    let (node, length) = (&*call.node, checked_length(&request)?);
    call.authorize_block(&request.block_id, Access::Copy)?;
    call.authorize_block(&request.block_id, Access::Write(length))?;
    for CopySource {
        block_id, token, ..
    } in &request.sources
    {
        node.tokens.check_block(
            Some(token),
            block_id.container_id,
            block_id.local_id,
            Access::Read,
        )?;
    }
    let _permit = node.copies.acquire().await;
    let data = gather(node, &request, length as usize).await?;
    let target = location(
        request.block_id,
        Some(request.pipeline),
        call.token.clone().unwrap_or_default(),
    );
    let written =
        write_block_with_window(&node.datanodes, &target, data, request.bytes_per_checksum).await;
    let bcsid = written.map_err(failed)?.bcsid;
    metrics::counter!(metric::DATANODE_COPIED_BYTES).increment(length);
    Ok(Response::CopyRanges(CopyRangesResponse { bcsid }))
}

/// Validates a request, and returns the length of the new block.
fn checked_length(request: &CopyRangesRequest) -> OpResult<u64> {
    let (ranges, sources) = (request.ranges.len(), request.sources.len());
    let length = request
        .ranges
        .iter()
        .map(|range| range.length)
        .fold(0, u64::saturating_add);
    if !(1..=MAX_COPY_BYTES).contains(&length)
        || ranges > MAX_COPY_RANGES
        || sources > MAX_COPY_SOURCES
    {
        return Err(OpError::malformed(format!(
            "a copy of {length} bytes in {ranges} ranges of {sources} blocks: \
             the limits are {MAX_COPY_BYTES}, {MAX_COPY_RANGES} and {MAX_COPY_SOURCES}"
        )));
    }
    let is_valid = |it: &CopyRange| {
        (it.source as usize) < sources && it.offset.checked_add(it.length).is_some()
    };
    if request.bytes_per_checksum < MIN_WINDOW || !request.ranges.iter().all(is_valid) {
        return Err(OpError::malformed(
            "a copy with an invalid range or checksum window",
        ));
    }
    Ok(length)
}

fn plan(ranges: &[CopyRange]) -> Vec<Batch> {
    let (mut pieces, mut target) = (Vec::new(), 0);
    for range in ranges {
        for skip in (0..range.length).step_by(MAX_BYTES as usize) {
            let length = MAX_BYTES.min(range.length - skip);
            pieces.push((range.source as usize, range.offset + skip, length, target));
            target += length as usize;
        }
    }
    pieces.sort_unstable();
    let mut batches: Vec<Batch> = Vec::new();
    for (source, offset, length, target) in pieces {
        let open = batches.pop_if(|it| {
            it.source == source && it.ranges.len() < MAX_RANGES && it.bytes + length <= MAX_BYTES
        });
        let mut batch = open.unwrap_or(Batch {
            source,
            ..Batch::default()
        });
        batch.ranges.push(offset..offset + length);
        batch.targets.push(target);
        batch.bytes += length;
        batches.push(batch);
    }
    batches
}

async fn gather(node: &Node, request: &CopyRangesRequest, length: usize) -> OpResult<Bytes> {
    let mut block = vec![0u8; length];
    let (mut waiting, mut running) = (plan(&request.ranges).into_iter(), FuturesUnordered::new());
    loop {
        for batch in waiting.by_ref().take(CONCURRENT_READS - running.len()) {
            running.push(read(node, &request.sources[batch.source], batch));
        }
        let Some(done) = running.next().await else {
            return Ok(block.into());
        };
        let (batch, mut data) = done?;
        for (range, target) in batch.ranges.iter().zip(batch.targets) {
            let piece = data.split_to((range.end - range.start) as usize);
            block[target..][..piece.len()].copy_from_slice(&piece);
        }
    }
}

async fn read(node: &Node, source: &CopySource, batch: Batch) -> OpResult<(Batch, Bytes)> {
    let id = source.block_id;
    match read_ranges::read(node, id, batch.ranges.clone()).await {
        Ok(data) => return Ok((batch, data)),
        Err(error) if error.code == Code::RangeTrimmed => return Err(error),
        Err(error) => tracing::trace!(%error, "reading the source of a copy from another replica"),
    }
    let block = LocatedBlock::new(&location(id, source.pipeline.clone(), source.token.clone()))
        .map_err(failed)?;
    let data = ozone_blockio::read_ranges(
        &node.datanodes,
        &block,
        id.block_commit_sequence_id(),
        &batch.ranges,
    )
    .await;
    Ok((batch, data.map_err(failed)?))
}

fn location(id: DatanodeBlockId, pipeline: Option<Pipeline>, token: String) -> BlockLocation {
    BlockLocation {
        container: id.container_id.cast_unsigned(),
        local: id.local_id.cast_unsigned(),
        pipeline,
        token,
    }
}

fn failed(error: BlockError) -> OpError {
    let code = match error {
        BlockError::Datanode { result, .. } => result,
        _ => Code::IoException,
    };
    OpError::new(code, error.to_string())
}
