//! The replicas of a block as their datanodes describe them, for diagnosis.

use futures::future::join_all;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, GetBlockRequestProto, GetBlockResponseProto, Type,
};
use ozone_proto::namespace::BlockLocation;

use super::Data;
use super::block_location::{LocatedBlock, Member};
use super::node::Lane;
use crate::{ClientError, Result};

/// One replica of a block.
#[derive(Debug)]
pub struct BlockReplica {
    /// The datanode that should have the replica.
    pub datanode: DatanodeDetailsProto,
    /// The file and the chunks, or the reason why the datanode has not returned them.
    pub block: Result<GetBlockResponseProto>,
}

impl Data {
    /// Asks all datanodes of a block for its chunks, however far their replicas lag.
    pub async fn block_replicas(&self, location: &BlockLocation) -> Result<Vec<BlockReplica>> {
        let block = &LocatedBlock::new(location)?;
        let replicas = block.members.iter().map(|member| async move {
            BlockReplica {
                datanode: member.details.clone(),
                block: self.get_block(block, member).await,
            }
        });
        Ok(join_all(replicas).await)
    }

    async fn get_block(
        &self,
        block: &LocatedBlock,
        member: &Member,
    ) -> Result<GetBlockResponseProto> {
        let block_id = block.id(0);
        let request = Request {
            cmd_type: Type::GetBlock.into(),
            container_id: block_id.container_id,
            encoded_token: Some(block.token.clone()),
            body: Some(Body::GetBlock(GetBlockRequestProto { block_id })),
            ..Default::default()
        };
        let timeout = self.env.config.read_timeout;
        let mut call = self.env.nodes.start(member, Lane::Read, request, timeout);
        match call.next_ok().await?.body {
            Some(Reply::GetBlock(reply)) => Ok(reply),
            _ => Err(ClientError::protocol(
                "datanode",
                "missing response body for GetBlock",
            )),
        }
    }
}
