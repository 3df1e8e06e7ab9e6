//! Reads many small ranges of a block with one request. The datanode verifies the stored checksums.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{ReadRangesRequest, Type};
use ozone_proto::ranges::to_bounds;

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::LocatedBlock;

/// Returns the stored bytes of `ranges`, concatenated, from any replica that has the commit `bcsid`.
pub async fn read_ranges(
    datanodes: &Arc<Datanodes>,
    block: &LocatedBlock,
    bcsid: u64,
    ranges: &[Range<u64>],
) -> Result<Bytes> {
    let length: u64 = ranges.iter().map(|range| range.end - range.start).sum();
    let mut failures = Vec::new();
    for member in datanodes.by_preference(block) {
        let body = Body::ReadRanges(ReadRangesRequest {
            block_id: block.id(bcsid),
            bounds: to_bounds(ranges),
        });
        let timeout = datanodes.config.read_timeout;
        match datanodes
            .call(block, member, (Type::ReadRanges, body), timeout)
            .await
        {
            Ok(Reply::ReadRanges(read))
                if read.data.len() as u64 == length && crc32c(&read.data) == read.crc32c =>
            {
                return Ok(read.data);
            }
            Ok(_) => failures.push(format!("{}: the response is damaged", member.address)),
            Err(error) => failures.push(error.to_string()),
        }
    }
    Err(BlockError::unavailable(
        format!("block {}", block.name()),
        failures.join("; "),
    ))
}
