//! The gRPC service for clients and forwarding datanodes: a pipelined stream of container commands.
//!
//! The commands of a stream run concurrently, except that writes to the same block keep their arrival order. Responses
//! carry the call id of their request and may be reordered.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_server::{
    XceiverClientProtocolService, XceiverClientProtocolServiceServer,
};
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use ozone_rpc::MAX_MESSAGE;
use ozone_rpc::server::PeerInfo;
use ozone_security::guard::Guard;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Response, Status, Streaming};

use super::admission::{Admission, ChunkMemory};
use super::anonymous::AuthorizingCodec;
use crate::ops::{Dispatcher, ResponseSender, Sequencer, Turn, is_read, refusal};
use crate::tokens::Tokens;

/// Responses buffered for a slow client before its commands pause.
const RESPONSE_QUEUE_CAPACITY: usize = 8;
/// Commands between cleanups of the sequencer.
const PRUNE_INTERVAL: u64 = 1024;

type Commands = tonic::Request<Streaming<ContainerCommandRequestProto>>;
type Responses = ReceiverStream<Result<ContainerCommandResponseProto, Status>>;

/// Chooses the codec of a stream by the credentials of its connection.
#[derive(Clone)]
pub(crate) struct ClientService {
    streams: Streams,
    tokens: Arc<Tokens>,
    guarded: XceiverClientProtocolServiceServer<GuardedService>,
}

impl ClientService {
    /// `guard` checks the callers that have a certificate.
    pub(crate) fn new(
        dispatcher: Arc<Dispatcher>,
        tokens: Arc<Tokens>,
        guard: Guard,
        shutdown: CancellationToken,
    ) -> Self {
        let streams = Streams {
            dispatcher,
            memory: Arc::default(),
            shutdown,
        };
        let guarded = XceiverClientProtocolServiceServer::new(GuardedService {
            streams: streams.clone(),
            guard,
        })
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
        Self {
            streams,
            tokens,
            guarded,
        }
    }
}

impl NamedService for ClientService {
    const NAME: &'static str = XceiverClientProtocolServiceServer::<GuardedService>::NAME;
}

impl Service<http::Request<Body>> for ClientService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let peer = request.extensions().get::<PeerInfo>();
        let Some(probation) = peer.and_then(|peer| peer.probation.clone()) else {
            return Service::call(&mut self.guarded, request);
        };
        let (streams, tokens) = (self.streams.clone(), self.tokens.clone());
        Box::pin(async move {
            if let Err(error) = probation.admit_call() {
                return Ok(Status::unavailable(error.to_string()).into_http());
            }
            let (responses, queue) = mpsc::channel(RESPONSE_QUEUE_CAPACITY);
            let codec = AuthorizingCodec {
                tokens,
                probation,
                responses: responses.clone(),
            };
            let stream = AnonymousStream {
                streams,
                responses,
                queue: Some(ReceiverStream::new(queue)),
            };
            let mut grpc = Grpc::new(codec)
                .max_decoding_message_size(MAX_MESSAGE)
                .max_encoding_message_size(MAX_MESSAGE);
            Ok(grpc.streaming(stream, request).await)
        })
    }
}

struct GuardedService {
    streams: Streams,
    guard: Guard,
}

#[tonic::async_trait]
impl XceiverClientProtocolService for GuardedService {
    type sendStream = Responses;

    async fn send(&self, request: Commands) -> Result<Response<Responses>, Status> {
        self.guard.admit(&request)?;
        let (responses, queue) = mpsc::channel(RESPONSE_QUEUE_CAPACITY);
        tokio::spawn(serve(self.streams.clone(), request.into_inner(), responses));
        Ok(Response::new(ReceiverStream::new(queue)))
    }
}

/// One stream, whose commands an [`AuthorizingCodec`] has admitted.
struct AnonymousStream {
    streams: Streams,
    responses: ResponseSender,
    queue: Option<Responses>,
}

impl StreamingService<ContainerCommandRequestProto> for AnonymousStream {
    type Response = ContainerCommandResponseProto;
    type ResponseStream = Responses;
    type Future = Ready<Result<Response<Responses>, Status>>;

    fn call(&mut self, request: Commands) -> Self::Future {
        tokio::spawn(serve(
            self.streams.clone(),
            request.into_inner(),
            self.responses.clone(),
        ));
        let queue = self.queue.take().map(Response::new);
        ready(queue.ok_or_else(|| Status::internal("the stream has started already")))
    }
}

/// The context of all streams.
#[derive(Clone)]
struct Streams {
    dispatcher: Arc<Dispatcher>,
    memory: Arc<ChunkMemory>,
    shutdown: CancellationToken,
}

async fn serve(
    streams: Streams,
    mut requests: Streaming<ContainerCommandRequestProto>,
    responses: ResponseSender,
) {
    let mut admission = Admission::new();
    let mut sequencer = Sequencer::default();
    let mut count = 0u64;
    loop {
        let next = tokio::select! {
            () = streams.shutdown.cancelled() => return,
            next = requests.message() => next,
        };
        let mut request = match next {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(status) => {
                tracing::debug!(%status, "command stream broke");
                return;
            }
        };
        let disk = streams.dispatcher.disk_of(request.container_id);
        if let Some(Request::WriteChunk(write)) = &mut request.body
            && let Some(data) = &mut write.data
            && let Err(error) = streams.memory.count(&disk, data)
        {
            // The client may have disconnected.
            let _ = responses.send(Ok(refusal(request, error))).await;
            continue;
        }
        let reads = request.body.as_ref().is_some_and(is_read);
        let Ok(ticket) = admission.admit(disk, reads, request.encoded_len()).await else {
            return;
        };
        let turn = enter(&mut sequencer, &request);
        count += 1;
        if count.is_multiple_of(PRUNE_INTERVAL) {
            sequencer.prune();
        }
        let (dispatcher, responses) = (streams.dispatcher.clone(), responses.clone());
        tokio::spawn(async move {
            let _running = tokio::select! {
                biased;
                running = ticket.start() => running,
                () = responses.closed() => return,
            };
            // Allocates the large future only now, because many commands may wait.
            Box::pin(dispatcher.handle(request, turn, responses)).await;
        });
    }
}

fn enter(sequencer: &mut Sequencer, request: &ContainerCommandRequestProto) -> Turn {
    let (local, barrier) = match &request.body {
        Some(Request::WriteChunk(write)) => (write.block_id.local_id, write.block.is_some()),
        Some(Request::PutBlock(put)) => (put.block_data.block_id.local_id, true),
        _ => return Turn::default(),
    };
    sequencer.enter(request.container_id, local, barrier)
}
