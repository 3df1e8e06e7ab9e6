//! ListBlock: lists the committed blocks of a container, sorted by local id.

use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{ListBlockRequestProto, ListBlockResponseProto};

use super::Call;
use super::get_block::describe;
use crate::container::on_container;
use crate::error::OpResult;
use crate::tokens::Access;
use crate::volume::Lane;

/// Maximum number of blocks per response: their checksums must fit into one message.
const MAX_BLOCKS: usize = 1000;

pub(super) async fn run(call: &Call, request: ListBlockRequestProto) -> OpResult<Response> {
    call.authorize_container(Access::Read)?;
    let container = call.containers().get(call.container)?;
    let start = request.start_local_id.unwrap_or(0).max(0);
    let count = usize::try_from(request.count)
        .unwrap_or(MAX_BLOCKS)
        .min(MAX_BLOCKS);
    let block_data = on_container(&container, Lane::Read, move |container| {
        container.check_readable()?;
        let blocks = container.blocks(start, count)?;
        blocks
            .into_iter()
            .map(|(local, row)| describe(container, local, row))
            .collect()
    })
    .await?;
    Ok(Response::ListBlock(ListBlockResponseProto { block_data }))
}
