//! The gRPC service for clients and forwarding datanodes: a pipelined stream of container commands.
//!
//! The commands of a stream run concurrently, except that writes to the same block keep their arrival order. Responses
//! carry the call id of their request and may be reordered.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::task::{Context, Poll};

use ozone_proto::hdds::datanode::ContainerCommandRequestProto;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_server::SERVICE_NAME;
use ozone_rpc::messages::{self, COMMANDS_PATH, Incoming};
use ozone_rpc::server::PeerInfo;
use ozone_security::guard::Guard;
use ozone_security::identity::{Role, SUPERUSER};
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::admission::{Admission, ChunkMemory};
use super::anonymous::Authorizer;
use crate::ops::{Caller, Dispatcher, ResponseSender, Sequencer, Turn, is_read, refusal};
use crate::tokens::Tokens;

/// Responses buffered for a slow client before its commands pause.
const RESPONSE_QUEUE_CAPACITY: usize = 8;
/// Commands between cleanups of the sequencer.
const PRUNE_INTERVAL: u64 = 1024;

/// Admits a stream by the certificate of its connection, or else each command by its token.
#[derive(Clone)]
pub(crate) struct ClientService {
    streams: Streams,
    tokens: Arc<Tokens>,
    guard: Guard,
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
        Self {
            streams,
            tokens,
            guard,
        }
    }

    fn start(&self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        if request.uri().path() != COMMANDS_PATH {
            return Err(Status::unimplemented("unknown method"));
        }
        let request = tonic::Request::from_http(request);
        let peer = request.extensions().get::<PeerInfo>();
        let probation = peer.and_then(|peer| peer.probation.clone());
        let address = peer.map_or(Ipv4Addr::LOCALHOST.into(), |peer| peer.address.ip());
        let only_user = if let Some(probation) = &probation {
            probation
                .admit_call()
                .map_err(|error| Status::unavailable(error.to_string()))?;
            Some(Arc::<str>::from(""))
        } else {
            let subject = self.guard.admit(&request)?;
            subject
                .filter(|it| matches!(it.role, Role::Client | Role::Token) && it.id != SUPERUSER)
                .map(|it| Arc::from(it.id))
        };
        let (responses, queue) = mpsc::channel(RESPONSE_QUEUE_CAPACITY);
        let commands = Commands {
            caller: Caller { address, only_user },
            messages: Incoming::new(request.into_inner()),
            authorizer: probation.map(|probation| Authorizer {
                tokens: self.tokens.clone(),
                probation,
                responses: responses.clone(),
            }),
        };
        tokio::spawn(serve(self.streams.clone(), commands, responses));
        Ok(messages::respond(ReceiverStream::new(queue)))
    }
}

impl NamedService for ClientService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for ClientService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        ready(Ok(self.start(request).unwrap_or_else(Status::into_http)))
    }
}

/// The commands of one stream.
struct Commands {
    caller: Caller,
    messages: Incoming,
    /// Present if the caller has no certificate.
    authorizer: Option<Authorizer>,
}

impl Commands {
    async fn next(&mut self) -> Result<Option<ContainerCommandRequestProto>, Status> {
        let decode = |message| match &self.authorizer {
            Some(authorizer) => authorizer.decode(message),
            None => ContainerCommandRequestProto::decode(message)
                .map_err(|error| Status::invalid_argument(error.to_string())),
        };
        self.messages.message().await?.map(decode).transpose()
    }
}

/// The context of all streams.
#[derive(Clone)]
struct Streams {
    dispatcher: Arc<Dispatcher>,
    memory: Arc<ChunkMemory>,
    shutdown: CancellationToken,
}

async fn serve(streams: Streams, mut commands: Commands, responses: ResponseSender) {
    let mut admission = Admission::new();
    let mut sequencer = Sequencer::default();
    let mut count = 0u64;
    loop {
        let next = tokio::select! {
            () = streams.shutdown.cancelled() => return,
            next = commands.next() => next,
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
            let _ = responses.send(refusal(request, error)).await;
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
        let caller = commands.caller.clone();
        tokio::spawn(async move {
            let _running = tokio::select! {
                biased;
                running = ticket.start() => running,
                () = responses.closed() => return,
            };
            // Allocates the large future only now, because many commands may wait.
            Box::pin(dispatcher.handle(caller, request, turn, responses)).await;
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
