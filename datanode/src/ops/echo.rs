//! Echo: returns the payload, as a connectivity check. The writer of a block can also ask for the load of its disk.

use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{DatanodeBlockId, DiskLoad, EchoRequestProto, EchoResponseProto};

use super::Call;
use crate::tokens::Access;

pub(super) fn run(call: &Call, request: EchoRequestProto) -> Response {
    Response::Echo(EchoResponseProto {
        payload: request.payload,
        load: request.load_of.and_then(|block| load(call, &block)),
    })
}

/// Reads only memory, so a hung disk does not delay it.
fn load(call: &Call, block: &DatanodeBlockId) -> Option<DiskLoad> {
    call.authorize_block(block, Access::Write(0)).ok()?;
    let volumes = call.dispatcher.storage.volumes().ok()?.iter();
    let container = call.containers().find(call.container);
    let volume = container.as_ref().map(|it| it.volume());
    Some(DiskLoad {
        storage_id: volume.map(|it| it.storage_id().to_owned()),
        busy_percent: volume.map(|it| it.io().busy_percent()),
        disks: Some(volumes.filter(|it| it.failure().is_none()).count() as u32),
    })
}
