//! GetBlock: returns the chunks of a block with their checksums.

use ozone_proto::hdds::KeyValue;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Response;
use ozone_proto::hdds::datanode::{BlockData, GetBlockRequestProto, GetBlockResponseProto};

use super::hadoop::read;
use super::{Call, block_id};
use crate::container::{Container, on_container};
use crate::error::OpResult;
use crate::rows::BlockRow;
use crate::tokens::Access;
use crate::volume::Lane;

pub(super) async fn run(call: &Call, request: GetBlockRequestProto) -> OpResult<Response> {
    let block = request.block_id;
    if read::is_virtual(&block) {
        let block_data = Box::pin(read::describe(call, block)).await?;
        return Ok(Response::GetBlock(GetBlockResponseProto {
            block_data,
            file: None,
        }));
    }
    call.authorize_block(&block, Access::Read)?;
    let container = call.containers().holder_of(&block)?;
    let bcsid = block.block_commit_sequence_id();
    let file = Some(container.block_path(block.local_id).display().to_string());
    let block_data = on_container(&container, Lane::Read, move |container| {
        let row = container.readable_block(block.local_id, bcsid)?;
        describe(container, block.local_id, row)
    })
    .await?;
    Ok(Response::GetBlock(GetBlockResponseProto {
        block_data,
        file,
    }))
}

/// Builds the wire format of a block. Blocking.
pub(super) fn describe(container: &Container, local: i64, row: BlockRow) -> OpResult<BlockData> {
    let chunks = container.known_chunks(local)?;
    let length = container.stripes(local)?.map(|it| KeyValue {
        key: "blockGroupLen".to_owned(),
        value: Some(it.block_group_len.to_string()),
    });
    Ok(BlockData {
        block_id: block_id(container.id(), local, row.bcsid),
        flags: Some(row.flags),
        metadata: Vec::from_iter(length),
        chunks: chunks.iter().map(|chunk| chunk.to_info(local)).collect(),
        size: i64::try_from(row.size).ok(),
    })
}
