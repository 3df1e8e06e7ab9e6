//! Questions to one datanode about its replica of a container, for `ozone admin fsck`.

use std::fmt;
use std::sync::Arc;

use ozone_proto::address::CLIENT_PORT;
use ozone_proto::fsck::{BlockCheck, CheckBlocksRequest, CheckBlocksResponse, ListStoredRequest};
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto as Request, Type};
use tokio::time::Instant;

use crate::datanodes::Datanodes;
use crate::error::{BlockError, Result};
use crate::location::Member;

/// A container on one datanode. Calls fail at once while the datanode is stalled.
#[derive(Debug)]
pub struct ContainerReplica {
    datanodes: Arc<Datanodes>,
    datanode: DatanodeDetailsProto,
    container: u64,
    token: String,
}

impl ContainerReplica {
    /// Returns a handle of a replica. `token` must grant reads of the whole container.
    pub fn new(
        datanodes: Arc<Datanodes>,
        datanode: DatanodeDetailsProto,
        container: u64,
        token: &str,
    ) -> Self {
        Self {
            datanodes,
            datanode,
            container,
            token: token.to_owned(),
        }
    }

    /// Returns the datanode that is asked.
    pub fn datanode(&self) -> &DatanodeDetailsProto {
        &self.datanode
    }

    /// Returns the id of the container.
    pub fn container(&self) -> u64 {
        self.container
    }

    /// Returns the state of each block, in order.
    pub async fn check_blocks(&self, checks: &[BlockCheck]) -> Result<CheckBlocksResponse> {
        let body = Body::CheckBlocks(CheckBlocksRequest {
            blocks: checks.to_vec(),
            datanode: self.datanode.uuid_text(),
        });
        match self.call(Type::CheckBlocks, body).await? {
            Some(Reply::CheckBlocks(reply)) if reply.blocks.len() == checks.len() => Ok(reply),
            _ => Err(self.mismatch()),
        }
    }

    /// Returns the local ids of all blocks that have a row or a file.
    pub async fn stored_blocks(&self) -> Result<Vec<u64>> {
        self.stored_blocks_from(0).await
    }

    /// Like [`stored_blocks`](Self::stored_blocks), from the local id `first` on.
    pub async fn stored_blocks_from(&self, first: u64) -> Result<Vec<u64>> {
        let (mut locals, mut next) = (Vec::new(), Some(first));
        while let Some(start) = next {
            let body = Body::ListStored(ListStoredRequest { start });
            let Some(Reply::ListStored(page)) = self.call(Type::ListStored, body).await? else {
                return Err(self.mismatch());
            };
            locals.extend(page.locals);
            next = page.next;
        }
        Ok(locals)
    }

    async fn call(&self, kind: Type, body: Body) -> Result<Option<Reply>> {
        let (nodes, member) = (&self.datanodes.streams, &Member::new(&self.datanode)?);
        let unavailable = |reason: &str| BlockError::unavailable(self.to_string(), reason);
        let liveness = nodes
            .liveness(member)
            .ok_or_else(|| unavailable("invalid address"))?;
        let request = Request {
            cmd_type: kind.into(),
            container_id: self.container.cast_signed(),
            encoded_token: Some(self.token.clone()),
            body: Some(body),
            ..Default::default()
        };
        let timeout = self.datanodes.config.read_timeout;
        // Lazy, so that no requests pile up for a stalled datanode.
        let send = async { nodes.start(member, request, timeout).next_ok().await };
        tokio::select! {
            biased;
            () = liveness.wait_unresponsive(Instant::now()) => Err(unavailable("stalled (no response to liveness probes)")),
            response = send => Ok(response?.body),
        }
    }

    fn mismatch(&self) -> BlockError {
        BlockError::protocol(self.to_string(), "the reply does not match the request")
    }
}

impl fmt::Display for ContainerReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.datanode.address(CLIENT_PORT);
        write!(
            f,
            "datanode {}",
            address.as_ref().unwrap_or(&self.datanode.host_name)
        )
    }
}
