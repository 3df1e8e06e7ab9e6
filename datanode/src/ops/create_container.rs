//! CreateContainer: creates an empty container. Optional for writers, because the first WriteChunk also creates it.

use ozone_proto::hdds::datanode::CreateContainerResponseProto;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::Call;
use crate::error::OpResult;
use crate::node::run_blocking;
use crate::tokens::Access;

pub(super) async fn run(call: &Call) -> OpResult<Response> {
    call.authorize_container(Access::Write(0))?;
    call.node.pipelines.get(&call.pipeline)?;
    let new = call.node.new_container(call.container, &call.pipeline, 1);
    let node = call.node.clone();
    run_blocking(move || node.create_container(&new)).await?;
    Ok(Response::CreateContainer(CreateContainerResponseProto {}))
}
