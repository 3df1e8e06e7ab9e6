//! ReadContainer: returns the state and counters of a container.

use ozone_proto::hdds::datanode::ReadContainerResponseProto;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::Call;
use crate::error::OpResult;
use crate::tokens::Access;

pub(super) fn run(call: &Call) -> OpResult<Response> {
    call.authorize_container(Access::Read)?;
    let container = call.containers().get(call.container)?;
    let counters = container.counters();
    Ok(Response::ReadContainer(ReadContainerResponseProto {
        state: Some(container.state().name().to_owned()),
        used_bytes: Some(counters.bytes),
        block_count: Some(counters.blocks),
    }))
}
