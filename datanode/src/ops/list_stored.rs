//! ListStored: lists the ids of all blocks that take space in a replica, committed or not.

use ozone_proto::fsck::{ListStoredRequest, ListStoredResponse};
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;

use super::Call;
use crate::container::on_container;
use crate::error::OpResult;
use crate::tokens::Access;
use crate::volume::Lane;

/// Ids per response. Large, because each page reads the whole directory.
const PAGE_SIZE: usize = 50_000;

pub(super) async fn run(call: &Call, request: ListStoredRequest) -> OpResult<Response> {
    call.authorize_container(Access::Read)?;
    let container = call.containers().get(call.container)?;
    let start = i64::try_from(request.start).unwrap_or(i64::MAX);
    let stored = on_container(&container, Lane::Read, move |container| {
        container.check_readable()?;
        container.stored_blocks(start, PAGE_SIZE + 1)
    });
    let mut ids = stored.await?.into_iter().map(i64::cast_unsigned);
    Ok(Response::ListStored(ListStoredResponse {
        locals: ids.by_ref().take(PAGE_SIZE).collect(),
        next: ids.next(),
    }))
}
