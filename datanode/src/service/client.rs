//! The gRPC service for clients and forwarding datanodes: a pipelined stream of container commands.
//!
//! The commands of a stream run concurrently, except that writes to the same block keep their arrival order. Responses
//! carry the call id of their request and may be reordered.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use ozone_admission::{Permit, counted};
use ozone_proto::hdds::datanode::ContainerCommandRequestProto;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_server::SERVICE_NAME;
use ozone_rpc::messages::{self, COMMANDS_PATH, HasPayload, Incoming};
use ozone_rpc::server::{AdmittedStream, PeerInfo};
use ozone_security::guard::Guard;
use ozone_security::identity::{Role, SUPERUSER};
use parking_lot::Mutex;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::admission::Admission;
use super::anonymous::Authorizer;
use super::command::Command;
use crate::error::OpResult;
use crate::ops::memory::{self, DiskMemory, Memory};
use crate::ops::{Caller, Dispatcher, ResponseSender, Sequencer, Turn, is_read, refusal};
use crate::tokens::Tokens;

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
        memory: Memory,
        tokens: Arc<Tokens>,
        guard: Guard,
        shutdown: CancellationToken,
    ) -> Self {
        let streams = Streams {
            dispatcher,
            memory: Arc::new(memory),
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
        let (peer, connection) = peer
            .and_then(|peer| Some((peer, peer.connection.as_ref()?)))
            .ok_or_else(|| Status::internal("the call has not come through a listener"))?;
        let (probation, address) = (peer.probation.clone(), peer.address.ip());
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
        let memory = &self.streams.memory;
        let stream = memory.streams.admit(connection, peer.address)?;
        let (responses, queue) = ResponseSender::new(stream.clone(), memory.clone());
        let commands = Commands {
            caller: Caller { address, only_user },
            messages: Incoming::admitted(request.into_inner(), stream.clone()),
            stream: stream.clone(),
            authorizer: probation.map(|probation| Authorizer {
                address,
                tokens: self.tokens.clone(),
                probation,
                responses: responses.clone(),
            }),
        };
        tokio::spawn(serve(self.streams.clone(), commands, responses));
        Ok(messages::respond(stream, ReceiverStream::new(queue)))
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
    stream: Arc<AdmittedStream>,
    /// Present if the caller has no certificate.
    authorizer: Option<Authorizer>,
}

impl Commands {
    async fn next(&mut self) -> Result<Option<Command>, Status> {
        let decode = |message| match &self.authorizer {
            Some(authorizer) => authorizer.decode(&self.stream, message),
            None => Command::decode(&self.stream, message),
        };
        self.messages.message().await?.map(decode).transpose()
    }
}

/// The context of all streams.
#[derive(Clone)]
struct Streams {
    dispatcher: Arc<Dispatcher>,
    memory: Arc<Memory>,
    shutdown: CancellationToken,
}

async fn serve(streams: Streams, mut commands: Commands, responses: ResponseSender) {
    let mut admission = Admission::new();
    let sequencer = Arc::new(Mutex::new(Sequencer::default()));
    loop {
        let next = tokio::select! {
            () = streams.shutdown.cancelled() => return,
            next = commands.next() => next,
        };
        let Command { mut request, bytes } = match next {
            Ok(Some(command)) => command,
            Ok(None) => return,
            Err(status) => {
                tracing::debug!(%status, "command stream broke");
                return;
            }
        };
        let disk = streams.dispatcher.disk_of(request.container_id);
        let (pools, client) = (
            streams.memory.of(disk.as_deref()),
            commands.stream.connection().client(),
        );
        let permit = match charge(&pools, client, &mut request, bytes) {
            Ok(permit) => permit,
            Err(error) => {
                responses.refuse(refusal(request, error));
                continue;
            }
        };
        let reads = request.body.as_ref().is_some_and(is_read);
        // A single stream must reach its own limit, and wait, before a smaller pool refuses its commands.
        let weight = request.payload().map_or(streams.memory.divisor, |_| 1);
        let Ok(ticket) = admission.admit(disk, reads, bytes * weight).await else {
            return;
        };
        let (container, written) = (request.container_id, written_block(&request));
        let turn = written.map_or_else(Turn::default, |(local, barrier)| {
            sequencer.lock().enter(container, local, barrier)
        });
        let (dispatcher, responses) = (streams.dispatcher.clone(), responses.clone());
        let (caller, sequencer) = (commands.caller.clone(), sequencer.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let _running = tokio::select! {
                biased;
                running = ticket.start() => running,
                () = responses.closed() => return,
            };
            // Allocates the large future only now, because many commands may wait.
            Box::pin(dispatcher.handle(caller, request, turn, responses)).await;
            if let Some((local, _)) = written {
                sequencer.lock().prune(container, local);
            }
        });
    }
}

/// Counts the `bytes` of a request. The data of a chunk shares the permit, because it can outlive its command.
fn charge(
    pools: &DiskMemory,
    client: &str,
    request: &mut ContainerCommandRequestProto,
    bytes: usize,
) -> OpResult<Arc<Permit>> {
    let Some(data) = request.payload() else {
        return memory::take(&pools.commands, client, bytes).map(Arc::new);
    };
    let permit = Arc::new(memory::take(&pools.chunks, client, bytes)?);
    *data = counted(std::mem::take(data), permit.clone());
    Ok(permit)
}

/// Returns the local id of the block that a request writes, and whether the request is a barrier.
fn written_block(request: &ContainerCommandRequestProto) -> Option<(i64, bool)> {
    match request.body.as_ref()? {
        Request::WriteChunk(write) => Some((write.block_id.local_id, write.block.is_some())),
        Request::PutBlock(put) => Some((put.block_data.block_id.local_id, true)),
        _ => None,
    }
}
