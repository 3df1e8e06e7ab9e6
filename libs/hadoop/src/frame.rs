//! The content of frames. A frame is a 32-bit big-endian length, then messages that each have a varint length.

use bytes::Bytes;
use ozone_telemetry::metric;
use prost::Message;
use prost::encoding::encode_varint;

use crate::error::RpcError;
use crate::ipc::rpc_response_header_proto::RpcStatusProto;
use crate::ipc::{RpcRequestHeaderProto, RpcResponseHeaderProto, RpcSaslProto};

/// The first bytes of a connection.
pub(crate) const MAGIC: [u8; 4] = *b"hrpc";
pub(crate) const VERSION: u8 = 9;

// The call ids of frames that belong to no call.
const NO_CALL: i32 = -2;
pub(crate) const CONTEXT: i32 = -3;
pub(crate) const PING: i32 = -4;
pub(crate) const SASL: i32 = -33;

/// Removes the next message from a frame, without decoding it.
pub(crate) fn take_bytes(frame: &mut Bytes) -> Result<Bytes, RpcError> {
    let length = prost::decode_length_delimiter(&mut *frame)?;
    if length > frame.len() {
        return Err(RpcError::malformed(format!(
            "a message of {length} bytes exceeds its frame"
        )));
    }
    Ok(frame.split_to(length))
}

/// Removes the next message from a frame.
pub(crate) fn take<M: Message + Default>(frame: &mut Bytes) -> Result<M, RpcError> {
    Ok(M::decode(take_bytes(frame)?)?)
}

/// Decodes a frame that must have the control id `expected`.
pub(crate) fn control<M: Message + Default>(
    mut frame: Bytes,
    expected: i32,
) -> Result<M, RpcError> {
    let RpcRequestHeaderProto { call_id, .. } = take(&mut frame)?;
    if call_id != expected {
        return Err(RpcError::malformed(format!(
            "the frame has the call id {call_id}: expected {expected}"
        )));
    }
    take(&mut frame)
}

/// Encodes the reply to a call.
pub(crate) fn reply(call_id: i32, outcome: Result<Vec<u8>, RpcError>) -> Vec<u8> {
    match outcome {
        Ok(message) => encode(&header(call_id, RpcStatusProto::Success), Some(&message)),
        Err(error) => failure(header(call_id, RpcStatusProto::Error), error),
    }
}

pub(crate) fn sasl(message: &RpcSaslProto) -> Vec<u8> {
    reply(SASL, Ok(message.encode_to_vec()))
}

/// Encodes the last frame of a failed connection.
pub(crate) fn fatal(error: RpcError) -> Vec<u8> {
    failure(header(NO_CALL, RpcStatusProto::Fatal), error)
}

fn header(call_id: i32, status: RpcStatusProto) -> RpcResponseHeaderProto {
    RpcResponseHeaderProto {
        call_id: call_id.cast_unsigned(),
        status: status.into(),
        server_ipc_version_num: Some(VERSION.into()),
        ..Default::default()
    }
}

fn failure(mut header: RpcResponseHeaderProto, error: RpcError) -> Vec<u8> {
    let exception = error.class.rsplit('.').next().unwrap_or_default();
    metrics::counter!(metric::OM_HADOOP_EXCEPTIONS, "exception" => exception).increment(1);
    header.exception_class_name = Some(error.class.to_owned());
    header.error_detail = Some(error.code.into());
    header.error_msg = Some(error.message);
    encode(&header, None)
}

fn encode(header: &RpcResponseHeaderProto, message: Option<&[u8]>) -> Vec<u8> {
    let header = header.encode_to_vec();
    let parts = [Some(&header[..]), message].into_iter().flatten();
    let delimited = |part: &[u8]| prost::length_delimiter_len(part.len()) + part.len();
    let length: usize = parts.clone().map(delimited).sum();
    let mut frame = Vec::with_capacity(size_of::<u32>() + length);
    frame.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    for part in parts {
        encode_varint(part.len() as u64, &mut frame);
        frame.extend_from_slice(part);
    }
    frame
}
