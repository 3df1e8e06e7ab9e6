//! CloseContainer: closes a container through its pipeline's log, if any, so that all replicas close at the same
//! commit.

use ozone_proto::hdds::datanode::CloseContainerResponseProto;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::Call;
use crate::error::OpResult;
use crate::tokens::Access;

pub(super) async fn run(call: &Call) -> OpResult<Response> {
    call.authorize_container(Access::Write(0))?;
    call.dispatcher
        .pipelines
        .close_container(call.container, false)
        .await?;
    let response = CloseContainerResponseProto {
        hash: None,
        container_id: Some(call.container),
    };
    Ok(Response::CloseContainer(response))
}
