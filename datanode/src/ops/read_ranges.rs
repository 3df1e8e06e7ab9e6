//! ReadRanges: returns many small ranges of a block in one response, for a datanode that copies them. It also
//! decodes for a client whose token does not cover the rest of a stripe.

use std::ops::Range;

use bytes::Bytes;
use ozone_blockio::BlockError;
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::Pipeline;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{
    CopySource, DatanodeBlockId, ReadRangesRequest, ReadRangesResponse, Result as Code,
};
use ozone_proto::ranges::from_bounds;
use ozone_rpc::load::Work;
use ozone_telemetry::metric;

use super::Call;
use crate::error::{OpError, OpResult};
use crate::ops::gather::{MAX_BYTES, MAX_RANGES, failed, located};
use crate::tokens::{Access, block_of};

pub(super) async fn run(call: &Call, request: ReadRangesRequest) -> OpResult<Response> {
    let fits = |ranges: &Vec<Range<u64>>| {
        ranges.len() <= MAX_RANGES
            && ranges
                .iter()
                .map(|it| it.end - it.start)
                .fold(0, u64::saturating_add)
                <= MAX_BYTES
    };
    let ranges = from_bounds(&request.bounds).filter(fits).ok_or_else(|| {
        OpError::malformed(format!(
            "expected at most {MAX_RANGES} non-empty ranges of {MAX_BYTES} bytes in all"
        ))
    })?;
    let block = request.block_id;
    let bytes: u64 = ranges.iter().map(|it| it.end - it.start).sum();
    let data = if let Some(units) = call.authorize_block(&block, Access::AsClient)?.units {
        // Decoding reads the same range of several units.
        call.reserve(None, bytes * units.members.len() as u64)
            .await?;
        Box::pin(decode(call, block, *units, &ranges)).await?
    } else {
        call.authorize_block(&block, Access::Read)?;
        let container = call.containers().holder_of(&block)?;
        call.reserve(Some(container.volume()), bytes).await?;
        call.dispatcher.gatherer.read_local(block, ranges).await?
    };
    metrics::counter!(metric::DATANODE_READ_BYTES).increment(data.len() as u64);
    call.count(Work::Read(data.len() as u64));
    Ok(Response::ReadRanges(ReadRangesResponse {
        crc32c: crc32c(&data),
        data,
    }))
}

/// Reads logical `ranges` from `units`, with a token of this datanode.
async fn decode(
    call: &Call,
    block_id: DatanodeBlockId,
    units: Pipeline,
    ranges: &[Range<u64>],
) -> OpResult<Bytes> {
    for range in ranges {
        call.authorize_block(&block_id, Access::ReadRange(range.start, range.end))?;
    }
    let (dispatcher, id) = (
        &call.dispatcher,
        block_of(block_id.container_id, block_id.local_id),
    );
    let token = dispatcher
        .tokens
        .read_token(&dispatcher.storage.datanode().to_string(), id)
        .unwrap_or_default();
    let block = located(&CopySource {
        block_id,
        pipeline: Some(units),
        token,
    })?;
    let read = ozone_blockio::read_ranges(dispatcher.gatherer.datanodes(), &block, 0, ranges);
    read.await.map_err(|error| match error {
        BlockError::Lost { reason, .. } => OpError::new(Code::ChecksumMismatch, reason),
        error => failed(error),
    })
}
