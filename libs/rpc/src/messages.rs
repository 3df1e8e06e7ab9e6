//! A gRPC stream whose messages carry file data outside their encoding (docs/design/data-path.md).
//!
//! tonic's codecs copy each message into one buffer to send it, and receive it at any address. Here the sender encodes
//! a message without its payload, and appends a second message that has only the payload. Protobuf defines that as the
//! merge of both, so any gRPC peer reads it. The payload then ends the message, and the receiver ends its buffer on a
//! page boundary. A chunk of whole pages therefore arrives aligned for direct I/O.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Method, Uri, Version};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use ozone_admission::{Permit, counted};
use ozone_disk::DIRECT_IO_ALIGNMENT;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tokio_stream::{Stream, StreamExt};
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::MAX_MESSAGE;
use crate::admission::{AdmittedStream, Transfer};

/// The method that carries container commands.
pub const COMMANDS_PATH: &str = "/hadoop.hdds.datanode.XceiverClientProtocolService/send";
/// gRPC's prefix of a message: a flag for compression, and the length.
pub(crate) const PREFIX_BYTES: usize = 5;
/// A copy of this many bytes costs less than the system call for a separate frame.
const MAX_COPIED_BYTES: usize = 128 << 10;
/// Messages that are ready share a frame until it has this many bytes.
const BATCH_BYTES: usize = 32 << 10;
pub(crate) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// A message that can carry file data.
pub trait HasPayload: Message + Send + 'static {
    /// The field numbers of the nested message that has the payload, and of the payload within it.
    const FIELDS: (u32, u32);

    /// Returns the field that [`FIELDS`](Self::FIELDS) names, if it is present.
    fn payload(&mut self) -> Option<&mut Bytes>;
}

impl HasPayload for ContainerCommandRequestProto {
    const FIELDS: (u32, u32) = (17, 3);

    fn payload(&mut self) -> Option<&mut Bytes> {
        match &mut self.body {
            Some(Command::WriteChunk(write)) => write.data.as_mut(),
            _ => None,
        }
    }
}

impl HasPayload for ContainerCommandResponseProto {
    const FIELDS: (u32, u32) = (25, 3);

    fn payload(&mut self) -> Option<&mut Bytes> {
        match &mut self.body {
            Some(Reply::ReadBlock(read)) => Some(&mut read.data),
            _ => None,
        }
    }
}

/// Starts a call that streams in both directions. Fails if the server is unreachable or refuses the call.
pub async fn call(
    channel: Channel,
    path: &'static str,
    requests: impl Stream<Item: HasPayload> + Send + Unpin + 'static,
) -> Result<Incoming, Status> {
    let body = Body::new(StreamBody::new(Outgoing::new(requests)));
    let headers = HeaderMap::from_iter([(TE, HeaderValue::from_static("trailers"))]);
    let response = send(channel, path, headers, body).await?;
    Ok(Incoming::new(response.into_body()))
}

/// Starts a call. Fails if the server is unreachable or refuses it.
pub(crate) async fn send(
    channel: Channel,
    path: &'static str,
    headers: HeaderMap,
    body: Body,
) -> Result<http::Response<Body>, Status> {
    let mut request = http::Request::new(body);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(path);
    *request.headers_mut() = headers;
    request.headers_mut().insert(CONTENT_TYPE, GRPC);
    let response = channel.oneshot(request).await;
    let response = response.map_err(|error| Status::from_error(error.into()))?;
    check_status(response.headers())?;
    // From doc/http-grpc-status-mapping.md of gRPC. Only `Unavailable` is worth a retry.
    let code = match response.status().as_u16() {
        200 => return Ok(response),
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Err(Status::new(
        code,
        format!("HTTP status {}", response.status()),
    ))
}

/// An encoded response, which counts for its client until it has left the buffers of the connection.
#[derive(Debug)]
pub struct Encoded(Batch);

impl Encoded {
    /// `reserved` is the memory that the service has set aside for the message, if any. The stream is charged the rest.
    /// Fails if that does not fit, or if the message exceeds [`MAX_MESSAGE`].
    pub fn new(
        stream: &AdmittedStream,
        message: impl HasPayload,
        reserved: Option<Permit>,
    ) -> Result<Self, Status> {
        let mut batch = Batch::default();
        message.append_to(&mut batch)?;
        let mut bytes = batch.frame.len() + batch.payload.as_ref().map_or(0, Bytes::len);
        if let Some(mut reserved) = reserved {
            reserved.resize(reserved.cost().min(bytes));
            bytes -= reserved.cost();
            batch.permits.push(reserved);
        }
        batch.permits.push(stream.hold_response(bytes)?);
        Ok(Self(batch))
    }
}

/// Returns a server's answer to a [`call`], which ends after `responses`.
pub fn respond(
    stream: Arc<AdmittedStream>,
    responses: impl Stream<Item = Encoded> + Send + Unpin + 'static,
) -> http::Response<Body> {
    let sending = stream.clone();
    // The time in the service's queue does not count as a transfer.
    let responses = responses.map(move |Encoded(batch)| Batch {
        transfer: Some(sending.connection().begin_transfer()),
        ..batch
    });
    let end = tokio_stream::once(stream).map(|stream| {
        let mut trailers = HeaderMap::new();
        stream.status().add_header(&mut trailers)?;
        Ok::<_, Status>(Frame::trailers(trailers))
    });
    let frames = Outgoing::new(responses).chain(end);
    let mut response = http::Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    let status = Status::from_header_map(headers);
    status
        .filter(|it| it.code() != Code::Ok)
        .map_or(Ok(()), Err)
}

/// Appends the prefix of a message that has `head` bytes in `frame`, and `rest` bytes after it.
pub(crate) fn begin_message(frame: &mut Vec<u8>, head: usize, rest: usize) -> Result<(), Status> {
    check_length(head + rest)?;
    frame.reserve(PREFIX_BYTES + head);
    frame.put_u8(0);
    frame.put_u32((head + rest) as u32);
    Ok(())
}

pub(crate) fn check_length(length: usize) -> Result<(), Status> {
    if length > MAX_MESSAGE {
        let text = format!("a message has {length} bytes, the limit is {MAX_MESSAGE}");
        return Err(Status::out_of_range(text));
    }
    Ok(())
}

/// Appends `message` to `frame`, except for a large payload. That is returned, and must follow the frame.
fn encode<M: HasPayload>(mut message: M, frame: &mut Vec<u8>) -> Result<Option<Bytes>, Status> {
    let large = message.payload().filter(|it| it.len() > MAX_COPIED_BYTES);
    let payload = large.map(std::mem::take);
    let (mut keys, mut rest) = (Vec::new(), 0);
    if let Some(payload) = &payload {
        let (outer, inner) = M::FIELDS;
        rest = payload.len();
        let nested = key_len(inner) + encoded_len_varint(rest as u64) + rest;
        for (field, length) in [(outer, nested), (inner, rest)] {
            encode_key(field, WireType::LengthDelimited, &mut keys);
            encode_varint(length as u64, &mut keys);
        }
    }
    begin_message(frame, message.encoded_len() + keys.len(), rest)?;
    message.encode_raw(frame);
    frame.extend_from_slice(&keys);
    Ok(payload)
}

/// Encoded messages that leave together.
#[derive(Debug, Default)]
struct Batch {
    frame: Vec<u8>,
    /// The end of the last message.
    payload: Option<Bytes>,
    permits: Vec<Permit>,
    /// Only at a server.
    transfer: Option<Transfer>,
}

impl Batch {
    /// Returns the frame and the payload. The later one keeps the permits.
    fn into_frames(self) -> (Bytes, Option<Bytes>) {
        let (mut frame, mut payload) = (Bytes::from(self.frame), self.payload);
        if let Some(transfer) = self.transfer {
            let last = payload.as_mut().unwrap_or(&mut frame);
            *last = counted(std::mem::take(last), (self.permits, transfer));
        }
        (frame, payload)
    }
}

/// A message, or encoded messages.
trait Append {
    /// `batch` must have no payload yet.
    fn append_to(self, batch: &mut Batch) -> Result<(), Status>;
}

impl<M: HasPayload> Append for M {
    fn append_to(self, batch: &mut Batch) -> Result<(), Status> {
        batch.payload = encode(self, &mut batch.frame)?;
        Ok(())
    }
}

impl Append for Batch {
    fn append_to(self, batch: &mut Batch) -> Result<(), Status> {
        if batch.frame.is_empty() {
            *batch = self;
        } else {
            batch.frame.extend_from_slice(&self.frame);
            batch.payload = self.payload;
            batch.permits.extend(self.permits);
        }
        Ok(())
    }
}

/// The frames of a stream of messages. It takes a message only when the connection has room.
struct Outgoing<S> {
    /// `None` after its end.
    messages: Option<S>,
    payload: Option<Bytes>,
}

impl<S> Outgoing<S> {
    fn new(messages: S) -> Self {
        Self {
            messages: Some(messages),
            payload: None,
        }
    }
}

impl<S: Stream<Item: Append> + Unpin> Stream for Outgoing<S> {
    type Item = Result<Frame<Bytes>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(payload) = self.payload.take() {
            return Poll::Ready(Some(Ok(Frame::data(payload))));
        }
        let mut batch = Batch::default();
        while batch.payload.is_none()
            && batch.frame.len() < BATCH_BYTES
            && let Some(messages) = &mut self.messages
        {
            match Pin::new(messages).poll_next(cx) {
                Poll::Ready(Some(message)) => message.append_to(&mut batch)?,
                Poll::Ready(None) => self.messages = None,
                Poll::Pending if batch.frame.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        let (frame, payload) = batch.into_frames();
        self.payload = payload;
        Poll::Ready((!frame.is_empty()).then(|| Ok(Frame::data(frame))))
    }
}

/// The encoded messages that a peer sends. It holds no buffer between them.
#[derive(Debug)]
pub struct Incoming {
    body: Body,
    /// The unread part of the latest frame.
    frame: Bytes,
    /// Only at a server.
    stream: Option<Arc<AdmittedStream>>,
}

impl Incoming {
    pub(crate) fn new(body: Body) -> Self {
        Self {
            body,
            frame: Bytes::new(),
            stream: None,
        }
    }

    /// Returns the requests of a client. Each counts for `stream` until it is complete, and fails if it does not fit.
    pub fn admitted(body: Body, stream: Arc<AdmittedStream>) -> Self {
        Self {
            stream: Some(stream),
            ..Self::new(body)
        }
    }

    /// Returns the next message, or `None` after the last. Fails if the stream breaks, or if the message is compressed or
    /// exceeds [`MAX_MESSAGE`]. A failed or cancelled call leaves the stream unusable.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.has_data().await? {
            return Ok(None);
        }
        let _transfer = self
            .stream
            .as_ref()
            .map(|it| it.connection().begin_transfer());
        let mut prefix = [0; PREFIX_BYTES];
        self.read(PREFIX_BYTES, &mut prefix[..]).await?;
        let [0, length @ ..] = prefix else {
            return Err(Status::unimplemented(
                "compressed messages are not supported",
            ));
        };
        let length = u32::from_be_bytes(length) as usize;
        check_length(length)?;
        let _memory = self
            .stream
            .as_ref()
            .map(|it| it.hold_request(length))
            .transpose()?;
        let alignment = if length > MAX_COPIED_BYTES {
            DIRECT_IO_ALIGNMENT
        } else {
            1
        };
        let mut buffer: Vec<u8> = Vec::with_capacity(length + alignment - 1);
        let start = buffer.as_ptr().wrapping_add(length).align_offset(alignment);
        buffer.resize(start, 0);
        self.read(length, &mut buffer).await?;
        Ok(Some(Bytes::from(buffer).slice(start..)))
    }

    async fn read(&mut self, mut length: usize, mut buffer: impl BufMut) -> Result<(), Status> {
        while length > 0 {
            if !self.has_data().await? {
                return Err(Status::internal("the stream ends within a message"));
            }
            let part = self.frame.split_to(length.min(self.frame.len()));
            buffer.put_slice(&part);
            length -= part.len();
        }
        Ok(())
    }

    /// Waits for an unread byte. Returns false at the end of the stream.
    async fn has_data(&mut self) -> Result<bool, Status> {
        while !self.frame.has_remaining() {
            let Some(frame) = self.body.frame().await.transpose()? else {
                return Ok(false);
            };
            frame.trailers_ref().map_or(Ok(()), check_status)?;
            self.frame = frame.into_data().unwrap_or_default();
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::hdds::datanode::{ReadBlockResponseProto, WriteChunkRequestProto};

    use super::*;

    fn data(length: usize) -> Bytes {
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    fn write(data: Bytes) -> ContainerCommandRequestProto {
        let write = WriteChunkRequestProto {
            data: Some(data),
            upstream: Some(1),
            ..Default::default()
        };
        ContainerCommandRequestProto {
            body: Some(Command::WriteChunk(write)),
            call_id: Some(7),
            ..Default::default()
        }
    }

    fn read(data: Bytes) -> ContainerCommandResponseProto {
        let read = ReadBlockResponseProto {
            data,
            offset: 3,
            last: Some(true),
            ..Default::default()
        };
        ContainerCommandResponseProto {
            body: Some(Reply::ReadBlock(read)),
            call_id: Some(7),
            ..Default::default()
        }
    }

    async fn frames(messages: Vec<impl HasPayload>) -> Vec<Bytes> {
        let frames = Outgoing::new(tokio_stream::iter(messages));
        frames
            .map(|it| it.unwrap().into_data().unwrap())
            .collect()
            .await
    }

    fn incoming(wire: &[u8], frame_bytes: usize) -> Incoming {
        let frame = |part| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(part)));
        let frames = Vec::from_iter(wire.chunks(frame_bytes).map(frame));
        Incoming::new(Body::new(StreamBody::new(tokio_stream::iter(frames))))
    }

    async fn check_round_trip<M: HasPayload + Clone + Default + PartialEq>(
        message: fn(Bytes) -> M,
    ) {
        let sent = [0, 9, MAX_COPIED_BYTES + 1, 1, MAX_COPIED_BYTES]
            .map(data)
            .map(message);
        let wire = frames(sent.to_vec()).await.concat();
        for frame_bytes in [3, 5000, wire.len()] {
            let mut incoming = incoming(&wire, frame_bytes);
            for message in &sent {
                assert!(M::decode(incoming.message().await.unwrap().unwrap()).unwrap() == *message);
            }
            assert_eq!(incoming.message().await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn messages_arrive_unchanged_in_frames_of_any_size() {
        check_round_trip(write).await;
        check_round_trip(read).await;
    }

    #[tokio::test]
    async fn a_chunk_leaves_without_a_copy_and_arrives_aligned() {
        let chunk = data(1 << 20);
        let frames = frames(vec![write(chunk.clone())]).await;
        assert_eq!(frames[1].as_ptr_range(), chunk.as_ptr_range());
        let message = incoming(&frames.concat(), 70_000)
            .message()
            .await
            .unwrap()
            .unwrap();
        let mut received = ContainerCommandRequestProto::decode(message.clone()).unwrap();
        let place = received.payload().unwrap().as_ptr_range();
        assert_eq!(place.end, message.as_ptr_range().end);
        assert_eq!(place.start.addr() % DIRECT_IO_ALIGNMENT, 0);
    }

    #[tokio::test]
    async fn truncated_compressed_and_oversized_messages_are_refused() {
        let cases: [(&[u8], _); _] = [
            (&[0, 0], Code::Internal),
            (&[0, 0, 0, 0, 2, 8], Code::Internal),
            (&[1, 0, 0, 0, 0], Code::Unimplemented),
            (&[0, 4, 0, 0, 1], Code::OutOfRange),
        ];
        for (wire, code) in cases {
            assert_eq!(incoming(wire, 4).message().await.unwrap_err().code(), code);
        }
    }
}
