//! A gRPC call with one request and one reply, for the method that clients call most.
//!
//! The generated stubs treat each message as a stream: they move it through a dozen futures, allocate two buffers of 8 KiB
//! for it, and end it with a frame of its own. Each such frame is a system call, and can wake the peer. Here a message
//! is one frame that also ends its direction. Both sides work with any gRPC peer: a server omits the trailers only if the
//! client has not asked for them with `te`, as all other clients do.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderMap;
use http::header::{CONTENT_TYPE, TE};
use http_body_util::{BodyExt, Full};
use prost::Message;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tower::Service;

use crate::messages::{GRPC, Incoming, begin_message, send};

/// Returns a message with gRPC's prefix. Fails if it exceeds [`MAX_MESSAGE`](crate::MAX_MESSAGE).
pub fn encode(message: &impl Message) -> Result<Bytes, Status> {
    let mut frame = Vec::new();
    begin_message(&mut frame, message.encoded_len(), 0)?;
    message.encode_raw(&mut frame);
    Ok(frame.into())
}

/// Reads the only message of a body.
async fn receive<M: Message + Default>(body: Body) -> Result<Box<M>, Status> {
    let mut incoming = Incoming::new(body);
    let (Some(encoded), None) = (incoming.message().await?, incoming.message().await?) else {
        return Err(Status::internal("a call must have exactly one message"));
    };
    let mut message = Box::<M>::default();
    let merged = M::merge(&mut message, encoded);
    merged.map_err(|error| Status::internal(error.to_string()))?;
    Ok(message)
}

/// Sends an [encoded](encode) request to the method `path`, and returns the reply.
pub async fn call<M: Message + Default>(
    channel: Channel,
    path: &'static str,
    metadata: MetadataMap,
    request: Bytes,
) -> Result<Response<Box<M>>, Status> {
    let body = Body::new(Full::new(request));
    let (head, body) = send(channel, path, metadata.into_headers(), body)
        .await?
        .into_parts();
    let metadata = MetadataMap::from_headers(head.headers);
    Ok(Response::from_parts(
        metadata,
        receive(body).await?,
        head.extensions,
    ))
}

/// The only method of a service.
pub trait Method: Send + Sync + 'static {
    /// The full name of the service.
    const SERVICE: &'static str;
    /// The path of the method, which starts with that name.
    const PATH: &'static str;
    type Request: Message + Default;
    type Reply: Message;

    /// Answers one request.
    fn call(
        &self,
        request: Request<Box<Self::Request>>,
    ) -> BoxFuture<'_, Result<Response<Self::Reply>, Status>>;
}

/// Serves a [`Method`].
#[derive(Debug)]
pub struct Server<M>(pub Arc<M>);

impl<M> Clone for Server<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M: Method> Server<M> {
    async fn answer(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        if request.uri().path() != M::PATH {
            return Err(Status::unimplemented("unknown method"));
        }
        let (head, body) = request.into_parts();
        let wants_trailers = head.headers.contains_key(TE);
        let metadata = MetadataMap::from_headers(head.headers);
        let request = Request::from_parts(metadata, head.extensions, receive(body).await?);
        let mut reply = self.0.call(request).await?;
        let frame = Full::new(encode(reply.get_ref())?);
        let mut response = http::Response::new(if wants_trailers {
            let mut trailers = HeaderMap::new();
            Status::ok("").add_header(&mut trailers)?;
            Body::new(frame.with_trailers(ready(Some(Ok(trailers)))))
        } else {
            Body::new(frame)
        });
        *response.headers_mut() = std::mem::take(reply.metadata_mut()).into_headers();
        response.headers_mut().insert(CONTENT_TYPE, GRPC);
        Ok(response)
    }
}

impl<M: Method> NamedService for Server<M> {
    const NAME: &'static str = M::SERVICE;
}

impl<M: Method> Service<http::Request<Body>> for Server<M> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let server = self.clone();
        Box::pin(async move {
            Ok(server
                .answer(request)
                .await
                .unwrap_or_else(Status::into_http))
        })
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use tower::ServiceExt;

    use super::*;

    struct Echo;

    impl Method for Echo {
        const SERVICE: &'static str = "Echo";
        const PATH: &'static str = "/Echo/echo";
        type Request = String;
        type Reply = String;

        fn call(
            &self,
            request: Request<Box<String>>,
        ) -> BoxFuture<'_, Result<Response<String>, Status>> {
            Box::pin(ready(Ok(Response::new(*request.into_inner()))))
        }
    }

    async fn answer(request: http::request::Builder, body: Vec<u8>) -> http::Response<Body> {
        let request = request
            .body(Body::new(Full::new(Bytes::from(body))))
            .unwrap();
        Server(Arc::new(Echo)).oneshot(request).await.unwrap()
    }

    #[tokio::test]
    async fn only_a_client_that_asks_for_trailers_gets_them() {
        let message = encode(&"text".to_owned()).unwrap();
        let post = || http::Request::post(Echo::PATH);
        for (request, status) in [
            (post(), None),
            (post().header(TE, "trailers"), Some(Code::Ok)),
        ] {
            let reply = answer(request, message.to_vec())
                .await
                .collect()
                .await
                .unwrap();
            let found = reply.trailers().and_then(Status::from_header_map);
            assert_eq!(
                (found.map(|it| it.code()), reply.to_bytes()),
                (status, message.clone())
            );
        }
    }

    #[tokio::test]
    async fn a_call_without_exactly_one_valid_message_for_the_method_is_refused() {
        let message = encode(&"text".to_owned()).unwrap();
        for (path, body, code) in [
            ("/Echo/other", message.to_vec(), Code::Unimplemented),
            (Echo::PATH, Vec::new(), Code::Internal),
            (Echo::PATH, message.repeat(2), Code::Internal),
            (Echo::PATH, message[..7].to_vec(), Code::Internal),
            (Echo::PATH, vec![0, 0, 0, 0, 1, 0x0a], Code::Internal),
        ] {
            let reply = answer(http::Request::post(path), body).await;
            assert_eq!(
                Status::from_header_map(reply.headers()).unwrap().code(),
                code
            );
        }
    }
}
