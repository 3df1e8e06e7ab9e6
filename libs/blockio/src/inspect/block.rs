//! The replicas of a block as their datanodes describe them, for diagnosis.

use futures::future::join_all;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, GetBlockRequestProto, GetBlockResponseProto, Type,
};
use ozone_proto::namespace::BlockLocation;

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::{LocatedBlock, Member};

/// One replica of a block.
#[derive(Debug)]
pub struct BlockReplica {
    /// The datanode that should have the replica.
    pub datanode: DatanodeDetailsProto,
    /// The file and the chunks, or the reason why the datanode has not returned them.
    pub block: Result<GetBlockResponseProto>,
}

/// Asks all datanodes of a block for its chunks, however far their replicas lag.
pub async fn block_replicas(
    datanodes: &Datanodes,
    location: &BlockLocation,
) -> Result<Vec<BlockReplica>> {
    let block = &LocatedBlock::new(location)?;
    let replicas = block.members.iter().map(|member| async move {
        BlockReplica {
            datanode: member.details.clone(),
            block: get_block(datanodes, block, member).await,
        }
    });
    Ok(join_all(replicas).await)
}

async fn get_block(
    datanodes: &Datanodes,
    block: &LocatedBlock,
    member: &Member,
) -> Result<GetBlockResponseProto> {
    let block_id = block.id_on(member, 0);
    let request = Request {
        cmd_type: Type::GetBlock.into(),
        container_id: block_id.container_id,
        encoded_token: Some(block.token.clone()),
        body: Some(Body::GetBlock(GetBlockRequestProto { block_id })),
        ..Default::default()
    };
    let timeout = datanodes.config.read_timeout;
    let mut call = datanodes.streams.start(member, request, timeout);
    match call.next_ok().await?.body {
        Some(Reply::GetBlock(reply)) => Ok(reply),
        _ => Err(BlockError::protocol(
            "datanode",
            "missing response body for GetBlock",
        )),
    }
}
