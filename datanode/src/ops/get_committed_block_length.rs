//! GetCommittedBlockLength: returns the committed length of a block on this replica.

use ozone_proto::hdds::datanode::GetCommittedBlockLengthRequestProto;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::{Call, committed_length};
use crate::container::on_container;
use crate::error::OpResult;
use crate::tokens::Access;
use crate::volume::Lane;

pub(super) async fn run(
    call: &Call,
    request: GetCommittedBlockLengthRequestProto,
) -> OpResult<Response> {
    let block = request.block_id;
    call.authorize_block(&block, Access::Read)?;
    let container = call.containers().holder_of(&block)?;
    let bcsid = block.block_commit_sequence_id();
    let work = move |c: &crate::container::Container| c.readable_block(block.local_id, bcsid);
    let row = on_container(&container, Lane::Read, work).await?;
    let length = committed_length(call.container, block.local_id, row.size, row.bcsid);
    Ok(Response::GetCommittedBlockLength(length))
}
