//! The verbs of all servers, read from the protocol files, and calls with arbitrary bytes.

use std::path::Path;

use bytes::{Buf, BufMut, Bytes};
use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, MethodDescriptor, ReflectMessage, Value,
};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

pub(crate) const OM: &str = "OzoneManagerService";
pub(crate) const HADOOP: &str = "HadoopRpcService";
pub(crate) const DATANODE: &str = "XceiverClientProtocolService";

/// A method, and one alternative of the request's `body` if it has one.
#[derive(Debug, Clone)]
pub(crate) struct Verb {
    pub(crate) method: MethodDescriptor,
    pub(crate) body: Option<FieldDescriptor>,
}

impl Verb {
    pub(crate) fn service(&self) -> String {
        self.method.parent_service().name().to_owned()
    }

    pub(crate) fn name(&self) -> String {
        let name = self
            .body
            .as_ref()
            .map_or(self.method.name(), |body| body.name());
        format!("{}.{name}", self.service())
    }

    /// Whether `request` belongs to this verb.
    pub(crate) fn matches(&self, request: &DynamicMessage) -> bool {
        self.method.input() == request.descriptor()
            && self
                .body
                .as_ref()
                .is_none_or(|body| request.has_field(body))
    }
}

/// All protocol files of the workspace.
pub(crate) fn descriptors() -> DescriptorPool {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap();
    let dirs = ["proto/protos", "libs/raft/proto", "libs/hadoop/protos"].map(|dir| root.join(dir));
    let entries = dirs.iter().flat_map(|dir| dir.read_dir().unwrap());
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    DescriptorPool::from_file_descriptor_set(protox::compile(files, &dirs).unwrap()).unwrap()
}

pub(crate) fn verbs(pool: &DescriptorPool) -> Vec<Verb> {
    let mut verbs = Vec::new();
    // Logins have their own listener, which exists only with a keytab.
    for service in pool
        .services()
        .filter(|service| service.name() != "ScmLoginService")
    {
        for method in service.methods() {
            let bodies = match method.input().oneofs().find(|oneof| oneof.name() == "body") {
                Some(oneof) => oneof.fields().map(Some).collect(),
                None => vec![None],
            };
            verbs.extend(bodies.into_iter().map(|body| Verb {
                method: method.clone(),
                body,
            }));
        }
    }
    verbs
}

/// Calls `each` for every value in a message, at any depth.
pub(crate) fn visit(message: &DynamicMessage, each: &mut impl FnMut(&FieldDescriptor, &Value)) {
    for (field, value) in message.fields() {
        for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
            each(&field, value);
            if let Value::Message(inner) = value {
                visit(inner, each);
            }
        }
    }
}

/// Sends one message and collects the replies. Unary and streaming calls look the same on the wire.
pub(crate) async fn call(
    channel: Channel,
    method: &MethodDescriptor,
    request: Bytes,
) -> Result<Vec<Bytes>, Status> {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut grpc =
        tonic::client::Grpc::new(channel).max_decoding_message_size(ozone_rpc::MAX_MESSAGE);
    grpc.ready()
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let stream = grpc.server_streaming(Request::new(request), path.parse().unwrap(), Raw);
    let mut stream = stream.await?.into_inner();
    let mut replies = Vec::new();
    while let Some(reply) = stream.message().await? {
        replies.push(reply);
    }
    Ok(replies)
}

/// A codec for raw bytes.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
