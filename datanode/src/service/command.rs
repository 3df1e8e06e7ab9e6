//! Decodes a command within the memory of its client.

use bytes::Bytes;
use ozone_proto::RequestShape;
use ozone_proto::hdds::datanode::ContainerCommandRequestProto;
use ozone_rpc::messages::HasPayload;
use ozone_rpc::server::AdmittedStream;
use prost::Message;
use tonic::Status;

use super::admission::MIN_REQUEST_BYTES;

pub(super) struct Command {
    pub(super) request: ContainerCommandRequestProto,
    /// The memory of the message and of its decoded form.
    pub(super) bytes: usize,
}

impl Command {
    /// Fails if the message is malformed, or if its decoded form is too large.
    pub(super) fn decode(stream: &AdmittedStream, message: Bytes) -> Result<Self, Status> {
        let length = message.len();
        let lists = RequestShape::of_command().decoded_size(&message)?;
        let _memory = stream.hold_request(length + lists)?;
        let mut request = ContainerCommandRequestProto::decode(message)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        // Decoding copies strings, but not the data of a chunk.
        let strings = length - request.payload().map_or(0, |data| data.len());
        let bytes = (length + lists + strings).max(MIN_REQUEST_BYTES);
        Ok(Self { request, bytes })
    }
}
