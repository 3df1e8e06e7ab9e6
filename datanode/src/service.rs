//! The gRPC service for clients and forwarding datanodes: a pipelined stream of container commands.
//!
//! The commands of a stream run concurrently, except that writes to the same block keep their arrival order. Responses
//! carry the call id of their request and may be reordered.

use std::sync::Arc;

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_server::XceiverClientProtocolService;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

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
}

impl ClientService {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }
}

#[tonic::async_trait]
impl XceiverClientProtocolService for ClientService {
    type sendStream = ReceiverStream<Result<ContainerCommandResponseProto, Status>>;

    async fn send(
        &self,
        request: tonic::Request<Streaming<ContainerCommandRequestProto>>,
    ) -> Result<Response<Self::sendStream>, Status> {
        let (responses, stream) = mpsc::channel(RESPONSE_QUEUE_CAPACITY);
        tokio::spawn(serve(self.node.clone(), request.into_inner(), responses));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

async fn serve(
    node: Arc<Node>,
    mut requests: Streaming<ContainerCommandRequestProto>,
    responses: ops::ResponseSender,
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
