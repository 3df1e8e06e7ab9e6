//! DeleteContainer: removes this replica. An open or non-empty container requires the force flag.

use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{DeleteContainerRequestProto, DeleteContainerResponseProto};

use super::Call;
use crate::error::OpResult;
use crate::tokens::Access;

pub(super) async fn run(call: &Call, request: DeleteContainerRequestProto) -> OpResult<Response> {
    call.authorize_container(Access::Delete)?;
    call.dispatcher
        .pipelines
        .delete_container(call.container, request.force_delete())
        .await?;
    Ok(Response::DeleteContainer(DeleteContainerResponseProto {}))
}
