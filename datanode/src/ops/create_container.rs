//! CreateContainer: creates an empty container. Optional for writers, because the first WriteChunk also creates it.

use ozone_proto::hdds::datanode::CreateContainerResponseProto;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::Call;
use crate::error::OpResult;
use crate::tokens::Access;
use crate::volume::run_blocking;

pub(super) async fn run(call: &Call) -> OpResult<Response> {
    call.authorize_container(Access::Write(0))?;
    call.dispatcher.pipelines.get(&call.pipeline)?;
    let new = call
        .dispatcher
        .storage
        .new_container(call.container, &call.pipeline, 1);
    let storage = call.dispatcher.storage.clone();
    run_blocking(move || storage.create_container(&new)).await?;
    Ok(Response::CreateContainer(CreateContainerResponseProto {}))
}
