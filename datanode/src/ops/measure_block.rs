//! MeasureBlock: returns the length that the pipeline has committed, and optionally makes it final.

use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{MeasureBlockRequest, MeasureBlockResponse};

use super::{Call, committed_length};
use crate::error::OpResult;
use crate::tokens::Access;

pub(super) async fn run(call: &Call, request: MeasureBlockRequest) -> OpResult<Response> {
    let block = request.block_id;
    call.authorize_block(&block, Access::Copy)?;
    let committed = call
        .dispatcher
        .pipelines
        .measure_block(&request)
        .await?
        .map(|(length, bcsid)| committed_length(call.container, block.local_id, length, bcsid));
    Ok(Response::MeasureBlock(MeasureBlockResponse { committed }))
}
