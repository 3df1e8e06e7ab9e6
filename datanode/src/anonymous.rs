//! The commands of callers without a certificate, such as Apache Ozone's Java client (docs/adr/0036).

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto, ContainerCommandResponseProto, Result as Code,
};

use crate::error::{OpError, OpResult};
use crate::tokens::{Access, Tokens};

/// Returns the refusal of a command, unless it is for one block and has a client's token for that block. The command
/// itself checks the token's mode and ranges.
pub(crate) fn refusal(
    tokens: &Tokens,
    request: &ContainerCommandRequestProto,
) -> Option<ContainerCommandResponseProto> {
    let error = check(tokens, request).err()?;
    Some(ContainerCommandResponseProto {
        cmd_type: request.cmd_type,
        call_id: request.call_id,
        result: error.code.into(),
        message: Some(error.message),
        ..Default::default()
    })
}

fn check(tokens: &Tokens, request: &ContainerCommandRequestProto) -> OpResult<()> {
    let block = match &request.body {
        Some(Request::WriteChunk(write)) => &write.block_id,
        Some(Request::PutBlock(put)) => &put.block_data.block_id,
        Some(Request::GetBlock(get)) => &get.block_id,
        Some(Request::ReadChunk(read)) => &read.block_id,
        Some(Request::GetCommittedBlockLength(get)) => &get.block_id,
        _ => {
            return Err(OpError::new(
                Code::BlockTokenVerificationFailed,
                "this command needs a client certificate",
            ));
        }
    };
    tokens
        .check_block(
            request.encoded_token.as_deref(),
            block.container_id,
            block.local_id,
            Access::AsClient,
        )
        .map(drop)
}
