//! The commands of callers without a certificate, such as Apache Ozone's Java client (docs/design/security.md).
//!
//! A command must be for one block, and have a client's token for that block. The command itself checks the token's mode
//! and ranges. The token is verified before the command is decoded, which can take a hundred times its size in memory.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, ContainerCommandResponseProto, DatanodeBlockId, Result as Code,
};
use ozone_rpc::server::{AdmittedStream, Probation};
use prost::Message;
use tonic::Status;

use super::command::Command;
use crate::error::{OpError, OpResult};
use crate::ops::ResponseSender;
use crate::tokens::{Access, Tokens};

/// A longer token is not parsed. The OM's longest ones, with an inline file, have about 30 KiB.
const MAX_TOKEN_BYTES: usize = 128 << 10;

/// The fields of a [`ContainerCommandRequestProto`] that authorize it. None is a list.
#[derive(Message)]
struct Outline {
    #[prost(int32, tag = "1")]
    cmd_type: i32,
    #[prost(message, optional, tag = "12")]
    put_block: Option<PutBlockOutline>,
    #[prost(message, optional, tag = "13")]
    get_block: Option<BlockOutline>,
    #[prost(message, optional, tag = "16")]
    read_chunk: Option<BlockOutline>,
    #[prost(message, optional, tag = "17")]
    write_chunk: Option<BlockOutline>,
    #[prost(message, optional, tag = "22")]
    get_length: Option<BlockOutline>,
    #[prost(string, optional, tag = "23")]
    token: Option<String>,
    #[prost(uint64, optional, tag = "101")]
    call_id: Option<u64>,
}

#[derive(Clone, Copy, Message)]
struct PutBlockOutline {
    #[prost(message, optional, tag = "1")]
    data: Option<BlockOutline>,
}

#[derive(Clone, Copy, Message)]
struct BlockOutline {
    #[prost(message, optional, tag = "1")]
    id: Option<DatanodeBlockId>,
}

impl Outline {
    fn block(&self) -> Option<DatanodeBlockId> {
        let put_block = self.put_block.and_then(|put| put.data);
        let bodies = [
            put_block,
            self.get_block,
            self.read_chunk,
            self.write_chunk,
            self.get_length,
        ];
        bodies.into_iter().find_map(|body| body?.id)
    }
}

fn block_of(request: &ContainerCommandRequestProto) -> Option<DatanodeBlockId> {
    match request.body.as_ref()? {
        Request::WriteChunk(write) => Some(write.block_id),
        Request::PutBlock(put) => Some(put.block_data.block_id),
        Request::GetBlock(get) => Some(get.block_id),
        Request::ReadChunk(read) => Some(read.block_id),
        Request::GetCommittedBlockLength(get) => Some(get.block_id),
        _ => None,
    }
}

fn needs_certificate() -> OpError {
    OpError::new(
        Code::BlockTokenVerificationFailed,
        "this command needs a client certificate",
    )
}

/// Decodes the commands of one stream.
pub(crate) struct Authorizer {
    pub(crate) address: IpAddr,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) probation: Arc<Probation>,
    pub(crate) responses: ResponseSender,
}

impl Authorizer {
    fn authorize(
        &self,
        stream: &AdmittedStream,
        outline: &Outline,
        message: Bytes,
    ) -> OpResult<Command> {
        let block = outline.block().ok_or_else(needs_certificate)?;
        self.tokens.check_block(
            outline
                .token
                .as_deref()
                .filter(|token| token.len() <= MAX_TOKEN_BYTES),
            block.container_id,
            block.local_id,
            Access::AsClient,
        )?;
        let identified = stream.connection().identify(&self.address);
        identified.map_err(|error| OpError::new(Code::IoException, error.to_string()))?;
        let command = Command::decode(stream, message).map_err(|status| match status.code() {
            tonic::Code::Unavailable => OpError::new(Code::IoException, status.message()),
            _ => OpError::malformed(status.message()),
        })?;
        // Of several bodies in a message, the last one counts.
        if block_of(&command.request) != Some(block) {
            return Err(needs_certificate());
        }
        self.probation.pass();
        Ok(command)
    }

    /// Responds to an unauthorized command itself, and then fails.
    pub(super) fn decode(
        &self,
        stream: &AdmittedStream,
        message: Bytes,
    ) -> Result<Command, Status> {
        let outline = Outline::decode(&message[..])
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.authorize(stream, &outline, message).map_err(|error| {
            self.responses.refuse(ContainerCommandResponseProto {
                cmd_type: outline.cmd_type,
                call_id: outline.call_id,
                result: error.code.into(),
                message: Some(error.message.clone()),
                ..Default::default()
            });
            Status::permission_denied(error.message)
        })
    }
}
