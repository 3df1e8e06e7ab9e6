//! The gRPC service for clients and forwarding datanodes: a pipelined stream of container commands.
//!
//! The commands of a stream run concurrently, except that writes to the same block keep their arrival order. Responses
//! carry the call id of their request and may be reordered.

use std::sync::Arc;

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_server::XceiverClientProtocolService;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use ozone_rpc::server::{PeerInfo, Probation};
use ozone_security::guard::Guard;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::anonymous;
use crate::node::Node;
use crate::ops;
use crate::sequence::{Sequencer, Turn};

/// Concurrency limit per stream. Further commands wait in the network (backpressure).
const MAX_IN_FLIGHT: usize = 32;
/// Responses buffered for a slow client before its commands pause.
const RESPONSE_QUEUE_CAPACITY: usize = 8;
/// Commands between cleanups of the sequencer.
const PRUNE_INTERVAL: u64 = 1024;

#[derive(Clone)]
pub(crate) struct ClientService {
    node: Arc<Node>,
    /// Checks the callers that have a certificate.
    guard: Guard,
}

impl ClientService {
    pub(crate) fn new(node: Arc<Node>, guard: Guard) -> Self {
        Self { node, guard }
    }
}

#[tonic::async_trait]
impl XceiverClientProtocolService for ClientService {
    type sendStream = ReceiverStream<Result<ContainerCommandResponseProto, Status>>;

    async fn send(
        &self,
        request: tonic::Request<Streaming<ContainerCommandRequestProto>>,
    ) -> Result<Response<Self::sendStream>, Status> {
        let probation = request
            .extensions()
            .get::<PeerInfo>()
            .and_then(|peer| peer.probation.clone());
        if let Some(probation) = &probation {
            probation
                .admit_call()
                .map_err(|error| Status::unavailable(error.to_string()))?;
        } else {
            self.guard.admit(&request)?;
        }
        let (responses, stream) = mpsc::channel(RESPONSE_QUEUE_CAPACITY);
        tokio::spawn(serve(
            self.node.clone(),
            request.into_inner(),
            responses,
            probation,
        ));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

async fn serve(
    node: Arc<Node>,
    mut requests: Streaming<ContainerCommandRequestProto>,
    responses: ops::ResponseSender,
    probation: Option<Arc<Probation>>,
) {
    let permits = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let mut sequencer = Sequencer::default();
    let mut count = 0u64;
    loop {
        let next = tokio::select! {
            () = node.shutdown.cancelled() => return,
            next = requests.message() => next,
        };
        let request = match next {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(status) => {
                tracing::debug!(%status, "command stream broke");
                return;
            }
        };
        if let Some(probation) = &probation {
            if let Some(refusal) = anonymous::refusal(&node.tokens, &request) {
                // The client may have disconnected.
                let _ = responses.send(Ok(refusal)).await;
                return;
            }
            probation.pass();
        }
        let turn = enter(&mut sequencer, &request);
        count += 1;
        if count.is_multiple_of(PRUNE_INTERVAL) {
            sequencer.prune();
        }
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        let (node, responses) = (node.clone(), responses.clone());
        tokio::spawn(async move {
            ops::handle(node, request, turn, responses).await;
            drop(permit);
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
