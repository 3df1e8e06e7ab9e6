//! The length of a block that another process writes.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{MeasureBlockRequest, MeasureBlockResponse, Type};
use ozone_proto::namespace::BlockLocation;

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::LocatedBlock;

/// By this time, a silent leader has a successor.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a length that includes every acknowledged commit, and its sequence id. With `finalize`, no further commit is
/// acknowledged. The token must allow copies. Fails while the block has neither a leader nor a closed replica,
/// except that any member measures a staged block without `finalize`, or after it has left the pipeline.
pub async fn measure_block(
    datanodes: &Arc<Datanodes>,
    location: &BlockLocation,
    finalize: bool,
) -> Result<(u64, u64)> {
    let block = LocatedBlock::new(location)?;
    let mut calls = FuturesUnordered::new();
    for member in &block.members {
        let body = Body::MeasureBlock(MeasureBlockRequest {
            block_id: block.id(0),
            pipeline_id: block.pipeline.clone(),
            finalize,
        });
        calls.push(datanodes.call(&block, member, (Type::MeasureBlock, body), TIMEOUT));
    }
    let mut failure = BlockError::unavailable(
        format!("block {}", block.name()),
        "its pipeline has no leader",
    );
    while let Some(reply) = calls.next().await {
        match reply {
            Ok(Reply::MeasureBlock(MeasureBlockResponse {
                committed: Some(found),
            })) => {
                let bcsid = found.block_id.block_commit_sequence_id();
                return Ok((found.block_length.unsigned_abs(), bcsid));
            }
            Ok(_) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
