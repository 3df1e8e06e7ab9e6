//! A multiplexed command stream to another datanode, shared by all chunks forwarded to it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ozone_common::supervisor;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_client::XceiverClientProtocolServiceClient;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, ContainerCommandResponseProto};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// Capacity of the send queue, in commands.
const QUEUE_CAPACITY: usize = 8;

type Waiting = HashMap<u64, oneshot::Sender<ContainerCommandResponseProto>>;

/// Outstanding calls by call id; `None` once the stream has ended.
type Pending = Arc<Mutex<Option<Waiting>>>;

/// A stream to one datanode.
#[derive(Debug)]
pub(super) struct Link {
    requests: mpsc::Sender<ContainerCommandRequestProto>,
    pending: Pending,
    next: AtomicU64,
}

/// A pending response. Resolves to an error if the stream breaks first.
pub(super) type Reply = oneshot::Receiver<ContainerCommandResponseProto>;

impl Link {
    /// Opens a stream. Requests are queued until it connects.
    pub(super) fn open(channel: Channel) -> Arc<Self> {
        let (requests, outgoing) = mpsc::channel(QUEUE_CAPACITY);
        let pending: Pending = Arc::new(Mutex::new(Some(Waiting::new())));
        supervisor::spawn("peer link", run(channel, outgoing, pending.clone()));
        Arc::new(Self {
            requests,
            pending,
            next: AtomicU64::new(1),
        })
    }

    /// Whether the stream can still be used.
    pub(super) fn is_alive(&self) -> bool {
        self.pending.lock().is_some()
    }

    /// Queues a request. Requests arrive in call order. Returns `None` if the stream is broken.
    pub(super) async fn send(&self, mut request: ContainerCommandRequestProto) -> Option<Reply> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        request.call_id = Some(id);
        let (response, reply) = oneshot::channel();
        self.pending.lock().as_mut()?.insert(id, response);
        match self.requests.send(request).await {
            Ok(()) => Some(reply),
            Err(_) => None,
        }
    }
}

async fn run(
    channel: Channel,
    outgoing: mpsc::Receiver<ContainerCommandRequestProto>,
    pending: Pending,
) {
    let mut client = XceiverClientProtocolServiceClient::new(channel)
        .max_decoding_message_size(ozone_rpc::MAX_MESSAGE)
        .max_encoding_message_size(ozone_rpc::MAX_MESSAGE);
    match client.send(ReceiverStream::new(outgoing)).await {
        Ok(responses) => {
            let mut responses = responses.into_inner();
            while let Ok(Some(response)) = responses.message().await {
                let id = response.call_id.unwrap_or_default();
                let waiting = pending
                    .lock()
                    .as_mut()
                    .and_then(|waiting| waiting.remove(&id));
                if let Some(waiting) = waiting {
                    // The caller may have timed out.
                    let _ = waiting.send(response);
                }
            }
        }
        Err(status) => tracing::debug!(%status, "cannot open a stream to a datanode"),
    }
    // Fails all outstanding calls.
    pending.lock().take();
}
