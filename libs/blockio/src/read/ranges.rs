//! Reads many small ranges of a block, or its chunk list, with one request. The datanode verifies the stored checksums.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ChunkInfo, DatanodeBlockId, GetBlockRequestProto, ReadRangesRequest, Result as Code, Type,
};
use ozone_proto::ranges::to_bounds;

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::{LocatedBlock, Member};

/// Returns the stored bytes of `ranges`, concatenated, from the first of `members` that serves them.
pub(super) async fn read(
    datanodes: &Arc<Datanodes>,
    block: &LocatedBlock,
    members: Vec<&Member>,
    bcsid: u64,
    ranges: &[Range<u64>],
) -> Result<Bytes> {
    let length: u64 = ranges.iter().map(|range| range.end - range.start).sum();
    let body = Body::ReadRanges(ReadRangesRequest {
        block_id: block.id(bcsid),
        bounds: to_bounds(ranges),
    });
    let accept = |reply| match reply {
        Reply::ReadRanges(read)
            if read.data.len() as u64 == length && crc32c(&read.data) == read.crc32c =>
        {
            Some(read.data)
        }
        _ => None,
    };
    call_any(datanodes, block, members, (Type::ReadRanges, body), accept).await
}

/// Returns the chunks of a block with their checksums, from the first of `members` that serves them.
pub(super) async fn chunks(
    datanodes: &Arc<Datanodes>,
    block: &LocatedBlock,
    members: Vec<&Member>,
    block_id: DatanodeBlockId,
) -> Result<Vec<ChunkInfo>> {
    let body = Body::GetBlock(GetBlockRequestProto { block_id });
    let accept = |reply| match reply {
        Reply::GetBlock(found) => Some(found.block_data.chunks),
        _ => None,
    };
    call_any(datanodes, block, members, (Type::GetBlock, body), accept).await
}

/// Sends a command to `members` in turn, until `accept` takes a reply.
async fn call_any<T>(
    datanodes: &Arc<Datanodes>,
    block: &LocatedBlock,
    members: Vec<&Member>,
    command: (Type, Body),
    accept: impl Fn(Reply) -> Option<T>,
) -> Result<T> {
    let (mut failures, timeout) = (Vec::new(), datanodes.config.read_timeout);
    for member in members {
        let reply = datanodes
            .call(block, member, command.clone(), timeout)
            .await;
        match reply.map(&accept) {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => failures.push(format!("{}: the response is damaged", member.address)),
            // A datanode that decodes has asked all units.
            Err(BlockError::Datanode {
                result: Code::ChecksumMismatch,
                message: reason,
                ..
            }) if block.scheme.is_some() => {
                return Err(BlockError::Lost {
                    block: block.name(),
                    reason,
                });
            }
            Err(error) => failures.push(error.to_string()),
        }
    }
    Err(BlockError::unavailable(
        format!("block {}", block.name()),
        failures.join("; "),
    ))
}
