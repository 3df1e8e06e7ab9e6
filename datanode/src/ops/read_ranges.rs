//! ReadRanges: returns many small ranges of a block in one response, for a datanode that copies them.

use std::ops::Range;

use ozone_common::checksum::crc32c;
use ozone_common::metric;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{ReadRangesRequest, ReadRangesResponse};
use ozone_proto::ranges::from_bounds;

use super::Call;
use crate::error::{OpError, OpResult};
use crate::gather::{MAX_BYTES, MAX_RANGES, read_local};
use crate::tokens::Access;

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
    let data = read_local(&call.node, request.block_id, ranges).await?;
    metrics::counter!(metric::DATANODE_READ_BYTES).increment(data.len() as u64);
    call.node.traffic.count_read(data.len() as u64);
    Ok(Response::ReadRanges(ReadRangesResponse {
        crc32c: crc32c(&data),
        data,
    }))
}
