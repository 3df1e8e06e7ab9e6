//! ReadRanges: returns many small ranges of a block in one response, for a datanode that copies them.

use std::ops::Range;

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_common::metric;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{DatanodeBlockId, ReadRangesRequest, ReadRangesResponse};
use ozone_proto::ranges::from_bounds;

use super::Call;
use crate::error::{OpError, OpResult};
use crate::io::Lane;
use crate::node::{Node, on_container};
use crate::tokens::Access;

/// The limits of one request, which is one unit of disk work. Each range may cost a seek.
pub(super) const MAX_RANGES: usize = 64;
pub(super) const MAX_BYTES: u64 = 2 << 20;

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
    call.authorize_block(&request.block_id, Access::Read)?;
    let data = read(&call.node, request.block_id, ranges).await?;
    metrics::counter!(metric::DATANODE_READ_BYTES).increment(data.len() as u64);
    call.node.traffic.count_read(data.len() as u64);
    Ok(Response::ReadRanges(ReadRangesResponse {
        crc32c: crc32c(&data),
        data,
    }))
}

/// Reads from the replica on this datanode, and starts the repair of damage that it finds.
pub(super) async fn read(
    node: &Node,
    block: DatanodeBlockId,
    ranges: Vec<Range<u64>>,
) -> OpResult<Bytes> {
    let container = node.containers.get(block.container_id)?;
    let (local, bcsid) = (block.local_id, block.block_commit_sequence_id());
    let gap = container.missing_from(local);
    let read = on_container(&container, Lane::Read, move |c| {
        c.read_ranges(local, bcsid, &ranges)
    })
    .await;
    if container.missing_from(local) != gap {
        node.containers.mark_changed(container.id());
        node.trigger_repair();
    }
    read
}
