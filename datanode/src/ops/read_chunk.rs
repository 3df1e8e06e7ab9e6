//! ReadChunk: returns a byte range in a single response.

use bytes::Bytes;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{DatanodeBlockId, ReadChunkRequestProto, ReadChunkResponseProto};
use ozone_rpc::load::Work;
use ozone_telemetry::metric;

use super::Call;
use super::hadoop::read;
use crate::chunk::MAX_CHUNK;
use crate::container::{Container, on_container};
use crate::error::{OpError, OpResult};
use crate::tokens::Access;
use crate::volume::Lane;

pub(super) async fn run(call: &Call, request: ReadChunkRequestProto) -> OpResult<Response> {
    let block = request.block_id;
    let (offset, len) = (request.chunk_data.offset, request.chunk_data.len);
    if len > MAX_CHUNK {
        return Err(OpError::malformed(format!(
            "chunk length {len} exceeds the maximum of {MAX_CHUNK} bytes"
        )));
    }
    let data = if read::is_virtual(&block) {
        Box::pin(read::read(call, block, &request.chunk_data)).await?
    } else {
        read_stored(call, block, (offset, len)).await?
    };
    metrics::counter!(metric::DATANODE_READ_BYTES).increment(data.len() as u64);
    call.count(Work::Read(data.len() as u64));
    Ok(Response::ReadChunk(ReadChunkResponseProto {
        block_id: block,
        chunk_data: request.chunk_data,
        data: Some(data),
    }))
}

async fn read_stored(call: &Call, block: DatanodeBlockId, range: (u64, u64)) -> OpResult<Bytes> {
    call.authorize_block(&block, Access::Read)?;
    let container = call.containers().holder_of(&block)?;
    call.reserve(Some(container.volume()), range.1).await?;
    let (local, bcsid) = (block.local_id, block.block_commit_sequence_id());
    let traffic = call.dispatcher.storage.traffic();
    traffic.count_on_disk(container.volume(), Work::Read(range.1));
    let work = move |container: &Container| container.read_range(local, bcsid, range);
    on_container(&container, Lane::Read, work).await
}
