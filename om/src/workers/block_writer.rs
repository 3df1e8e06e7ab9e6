//! Writes one small block on behalf of the OM itself. The chunk goes to the pipeline's leader, which forwards it.
//! PutBlock then makes it durable on a quorum.
//!
//! There is no failover to another pipeline: the caller still has the data, and retries with a new block.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::checksum::Checksums;
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_client::XceiverClientProtocolServiceClient;
use ozone_proto::hdds::datanode::{
    BlockData, ChecksumData, ChecksumType, ChunkInfo, ContainerCommandRequestProto,
    ContainerCommandResponseProto, DatanodeBlockId, PutBlockRequestProto, Result as Code, Type,
    WriteChunkRequestProto,
};
use ozone_proto::hdds::{DatanodeDetailsProto, Pipeline};
use ozone_proto::namespace::{BlockLocation, BlockSource};
use ozone_rpc::channel::Channels;

use crate::error::{OmError, Result};

/// Timeout of one request to a datanode.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes per checksum. Small, because these blocks are read in small pieces.
const BYTES_PER_CHECKSUM: u32 = 4 << 10;

pub struct BlockWriter {
    pub channels: Arc<Channels>,
}

/// A block that is being written.
struct Block<'a> {
    location: &'a BlockLocation,
    pipeline: &'a Pipeline,
    chunk: ChunkInfo,
}

impl BlockWriter {
    /// Writes `data` as the whole content of a block. On success the data is durable on a quorum.
    pub async fn write(&self, location: &BlockLocation, data: Bytes) -> Result<BlockSource> {
        let missing = || failed("the block has no pipeline");
        let block = Block {
            location,
            pipeline: location.pipeline.as_ref().ok_or_else(missing)?,
            chunk: chunk(location.local, &data),
        };
        let leader = block.first()?;
        let response = self.call(&block, leader, block.write_chunk(data)).await?;
        check_status(leader, &response)?;
        let put = self.put(&block, leader).await?;
        Ok(BlockSource {
            container: location.container,
            local: location.local,
            offset: 0,
            bcsid: put,
            secret: None,
        })
    }

    /// Commits the block and returns its commit sequence id. Follows the members' leader hints.
    async fn put(&self, block: &Block<'_>, first: &DatanodeDetailsProto) -> Result<u64> {
        let mut member = first;
        for _ in 0..=block.pipeline.members.len() {
            let response = self.call(block, member, block.put_block()).await?;
            if response.result() == Code::PipelineNotLeader
                && let Some(leader) = block.member(response.leader_uuid())
            {
                member = leader;
                continue;
            }
            check_status(member, &response)?;
            let Some(Reply::PutBlock(put)) = response.body else {
                return Err(failed("unexpected reply to PutBlock"));
            };
            return Ok(put
                .committed_block_length
                .block_id
                .block_commit_sequence_id());
        }
        Err(failed("the pipeline has no leader"))
    }

    async fn call(
        &self,
        block: &Block<'_>,
        member: &DatanodeDetailsProto,
        (kind, body): (Type, Body),
    ) -> Result<ContainerCommandResponseProto> {
        let request = ContainerCommandRequestProto {
            cmd_type: kind.into(),
            container_id: block.location.container.cast_signed(),
            datanode_uuid: member.uuid_text(),
            pipeline_id: Some(block.pipeline.id.text()),
            encoded_token: Some(block.location.token.clone()),
            body: Some(body),
            ..Default::default()
        };
        let address = member
            .address(CLIENT_PORT)
            .ok_or_else(|| failed("a member of the pipeline has no address"))?;
        let channel = self.channels.get(&address).map_err(failed)?;
        let mut client = XceiverClientProtocolServiceClient::new(channel)
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
            .max_encoding_message_size(ozone_rpc::MAX_MESSAGE);
        let exchange = async {
            let mut responses = client.send(tokio_stream::once(request)).await?.into_inner();
            responses.message().await
        };
        let timed_out = |_| failed(format!("{address}: no reply within {REQUEST_TIMEOUT:?}"));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .map_err(timed_out)?;
        response
            .map_err(|status| failed(format!("{address}: {status}")))?
            .ok_or_else(|| failed(format!("{address}: the stream ended without a reply")))
    }
}

impl Block<'_> {
    fn member(&self, uuid: &str) -> Option<&DatanodeDetailsProto> {
        self.pipeline
            .members
            .iter()
            .find(|member| member.uuid_text() == uuid)
    }

    /// Returns the last known leader, or else the first member.
    fn first(&self) -> Result<&DatanodeDetailsProto> {
        self.member(self.pipeline.leader_id())
            .or(self.pipeline.members.first())
            .ok_or_else(|| failed("the pipeline has no members"))
    }

    fn id(&self) -> DatanodeBlockId {
        DatanodeBlockId {
            container_id: self.location.container.cast_signed(),
            local_id: self.location.local.cast_signed(),
            ..Default::default()
        }
    }

    fn write_chunk(&self, data: Bytes) -> (Type, Body) {
        let body = WriteChunkRequestProto {
            block_id: self.id(),
            chunk_data: Some(self.chunk.clone()),
            data: Some(data),
            container_auto_create: Some(true),
            forward: self.pipeline.members.clone(),
            ..Default::default()
        };
        (Type::WriteChunk, Body::WriteChunk(body))
    }

    fn put_block(&self) -> (Type, Body) {
        let data = BlockData {
            block_id: self.id(),
            chunks: vec![self.chunk.clone()],
            size: i64::try_from(self.chunk.len).ok(),
            ..Default::default()
        };
        let body = PutBlockRequestProto {
            block_data: data,
            eof: Some(true),
            container_auto_create: Some(true),
            sync: Some(true),
            incremental: Some(true),
            short_circuit: None,
        };
        (Type::PutBlock, Body::PutBlock(body))
    }
}

fn chunk(local: u64, data: &[u8]) -> ChunkInfo {
    let checksums = Checksums::compute(data, BYTES_PER_CHECKSUM);
    ChunkInfo {
        chunk_name: format!("{local}_chunk_0"),
        len: data.len() as u64,
        checksum_data: ChecksumData {
            r#type: ChecksumType::Crc32c.into(),
            bytes_per_checksum: checksums.bytes_per_checksum,
            checksums: checksums
                .to_be_bytes()
                .iter()
                .map(|crc| Bytes::copy_from_slice(crc))
                .collect(),
        },
        ..Default::default()
    }
}

fn check_status(
    member: &DatanodeDetailsProto,
    response: &ContainerCommandResponseProto,
) -> Result<()> {
    match response.result() {
        Code::Success => Ok(()),
        code => Err(failed(format!(
            "{} {}: {}",
            member.host_name,
            code.as_str_name(),
            response.message()
        ))),
    }
}

fn failed(why: impl ToString) -> OmError {
    OmError::Datanode(why.to_string())
}
