//! Multiplexed streams to datanodes. Responses are matched to requests by call id.
//!
//! Each datanode has one connection, with one stream per kind of traffic, so that an fsync or a long read does not
//! delay chunks. Starting a request never waits: the callers' windows bound the memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dashmap::DashMap;
use futures::future::join_all;
use ozone_common::request::current_context;
use ozone_common::supervisor;
use ozone_proto::hdds::datanode::xceiver_client_protocol_service_client::XceiverClientProtocolServiceClient;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, ContainerCommandResponseProto as Response,
    Result as Code,
};
use ozone_rpc::MAX_MESSAGE;
use ozone_rpc::channel::{ChannelError, Channels};
use ozone_rpc::liveness::{Liveness, PROBE_AFTER};
use ozone_rpc::trust::describe;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;

use super::progress::Progress;
use crate::error::{BlockError, Result};
use crate::location::Member;

/// Interval between probes for a live quorum.
const QUORUM_PROBE_INTERVAL: Duration = Duration::from_millis(500);

type Stub = XceiverClientProtocolServiceClient<Channel>;
type ResponseSender = UnboundedSender<Result<Response, String>>;

/// The kind of traffic on a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    /// `WriteChunk`.
    Write = 0,
    /// Commands without data.
    Commit = 1,
    /// `ReadBlock`.
    Read = 2,
}

/// Connections to all datanodes that this client has used.
#[derive(Debug)]
pub(crate) struct Streams {
    nodes: DashMap<Arc<str>, Arc<Node>>,
    last_call: AtomicU64,
    client_id: Bytes,
    channels: Arc<Channels>,
}

#[derive(Debug)]
struct Node {
    stub: Stub,
    liveness: Arc<Liveness>,
    streams: [Mutex<Option<Stream>>; 3],
}

/// The sending half of a stream. Dropping it ends the stream.
#[derive(Debug, Clone)]
struct Stream {
    requests: UnboundedSender<Request>,
    waiting: Arc<PendingCalls>,
    progress: Arc<Progress>,
}

/// The pending calls of a stream, by call id. `None` once the stream has failed.
#[derive(Debug)]
struct PendingCalls(Mutex<Option<HashMap<u64, ResponseSender>>>);

/// An in-flight request. Dropping it discards further responses.
#[derive(Debug)]
pub(crate) struct PendingCall {
    responses: UnboundedReceiver<Result<Response, String>>,
    waiting: Option<(Arc<PendingCalls>, u64)>,
    /// `None` if there is no connection.
    liveness: Option<Arc<Liveness>>,
    address: Arc<str>,
    deadline: Instant,
    timeout: Duration,
}

impl Streams {
    pub(crate) fn new(channels: Arc<Channels>) -> Self {
        Self {
            nodes: DashMap::new(),
            last_call: AtomicU64::new(0),
            client_id: Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes()),
            channels,
        }
    }

    /// Sends a request. The returned handle reports all errors, including those of the connection.
    pub(crate) fn start(
        &self,
        to: &Member,
        lane: Lane,
        mut request: Request,
        timeout: Duration,
    ) -> PendingCall {
        let call = self.last_call.fetch_add(1, Ordering::Relaxed) + 1;
        request.call_id = Some(call);
        request.trace_id = current_context();
        request.client_id = Some(self.client_id.clone());
        request.datanode_uuid.clone_from(&to.uuid);
        let (sender, responses) = unbounded_channel();
        let mut pending = PendingCall {
            responses,
            waiting: None,
            liveness: None,
            address: to.address.clone(),
            deadline: Instant::now() + timeout,
            timeout,
        };
        match self.node(&to.address) {
            Ok(node) => {
                let waiting = node.send(lane, call, request, sender);
                pending.waiting = Some((waiting, call));
                pending.liveness = Some(node.liveness.clone());
            }
            Err(error) => drop(sender.send(Err(error.to_string()))),
        }
        pending
    }

    /// Resolves when `member` has answered none of the reads so far, nor the next one, for `limit`.
    pub(crate) async fn reads_stall(&self, member: &Member, limit: Duration) {
        let call = self.last_call.load(Ordering::Relaxed) + 1;
        let mut since = Instant::now();
        loop {
            tokio::time::sleep_until(since + limit).await;
            match self.read_progress(member, call) {
                Some(at) if at > since => since = at,
                _ => return,
            }
        }
    }

    fn read_progress(&self, member: &Member, call: u64) -> Option<Instant> {
        let node = self.node(&member.address).ok()?;
        let stream = node.streams[Lane::Read as usize].lock();
        stream.as_ref()?.progress.up_to(call)
    }

    /// Returns the datanode's liveness probe, or `None` if its address is invalid.
    pub(crate) fn liveness(&self, member: &Member) -> Option<Arc<Liveness>> {
        let node = self.node(&member.address).ok()?;
        Some(node.liveness.clone())
    }

    fn node(&self, address: &Arc<str>) -> Result<Arc<Node>> {
        if let Some(node) = self.nodes.get(address) {
            return Ok(node.clone());
        }
        let bad =
            |error: ChannelError| BlockError::unavailable(address.to_string(), error.to_string());
        let channel = self.channels.get(address).map_err(bad)?;
        let liveness = self.channels.liveness(address).map_err(bad)?;
        let stub = Stub::new(channel)
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let fresh = Arc::new(Node {
            stub,
            liveness,
            streams: Default::default(),
        });
        Ok(self.nodes.entry(address.clone()).or_insert(fresh).clone())
    }
}

impl Node {
    fn send(
        &self,
        lane: Lane,
        call: u64,
        request: Request,
        responses: ResponseSender,
    ) -> Arc<PendingCalls> {
        let mut slot = self.streams[lane as usize].lock();
        let stream = match slot.take().filter(|stream| stream.waiting.is_open()) {
            Some(stream) => stream,
            None => self.open(),
        };
        // Register the call first, so that its response cannot be missed. If the stream breaks in between, it fails all
        // registered calls.
        stream.waiting.add(call, responses);
        if stream.requests.send(request).is_err() {
            stream
                .waiting
                .deliver(call, Err("the stream is closed".into()));
        }
        let waiting = stream.waiting.clone();
        *slot = Some(stream);
        waiting
    }

    fn open(&self) -> Stream {
        let (requests, queue) = unbounded_channel();
        let waiting = Arc::new(PendingCalls(Mutex::new(Some(HashMap::new()))));
        let progress = Arc::new(Progress::default());
        supervisor::spawn(
            "datanode-stream",
            run(self.stub.clone(), queue, waiting.clone(), progress.clone()),
        );
        Stream {
            requests,
            waiting,
            progress,
        }
    }
}

/// Dispatches responses until the stream ends, then fails the pending calls.
async fn run(
    mut stub: Stub,
    queue: UnboundedReceiver<Request>,
    waiting: Arc<PendingCalls>,
    progress: Arc<Progress>,
) {
    let reason = match stub.send(UnboundedReceiverStream::new(queue)).await {
        Err(status) => describe(&status),
        Ok(responses) => {
            let mut responses = responses.into_inner();
            loop {
                match responses.message().await {
                    Ok(Some(response)) => {
                        progress.record(response.call_id(), Instant::now());
                        waiting.deliver(response.call_id(), Ok(response));
                    }
                    Ok(None) => break "the stream was closed".to_owned(),
                    Err(status) => break status.to_string(),
                }
            }
        }
    };
    waiting.fail(&reason);
}

async fn count_stalled(nodes: &[Arc<Liveness>]) -> usize {
    join_all(nodes.iter().map(|node| node.responds())).await;
    nodes.iter().filter(|node| node.is_unresponsive()).count()
}

impl PendingCalls {
    fn is_open(&self) -> bool {
        self.0.lock().is_some()
    }

    fn add(&self, call: u64, responses: ResponseSender) {
        match &mut *self.0.lock() {
            Some(waiting) => drop(waiting.insert(call, responses)),
            None => drop(responses.send(Err("the stream was closed".into()))),
        }
    }

    fn deliver(&self, call: u64, response: Result<Response, String>) {
        if let Some(responses) = self.0.lock().as_ref().and_then(|w| w.get(&call)) {
            // The caller may have dropped the receiver.
            let _ = responses.send(response);
        }
    }

    fn fail(&self, reason: &str) {
        for responses in self.0.lock().take().unwrap_or_default().into_values() {
            let _ = responses.send(Err(reason.to_owned()));
        }
    }
}

impl PendingCall {
    /// Returns the next response without checking its result code. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Response> {
        match tokio::time::timeout_at(self.deadline, self.responses.recv()).await {
            Ok(Some(Ok(response))) => Ok(response),
            Ok(Some(Err(reason))) => Err(self.broken(reason)),
            Ok(None) => Err(self.broken("the stream was closed".into())),
            Err(_) => Err(BlockError::no_response(&self.address, self.timeout)),
        }
    }

    /// Like [`next`](Self::next), but fails early if the datanode is stalled while a quorum of `members` is not. One that
    /// refuses connections may be live at another address. Cancel safe.
    pub(crate) async fn next_unless_stalled(
        &mut self,
        members: &[Arc<Liveness>],
    ) -> Result<Response> {
        let (liveness, sent_at) = (self.liveness.clone(), self.deadline - self.timeout);
        let quorum = members.len() / 2 + 1;
        let replaceable = async {
            let Some(liveness) = liveness.filter(|_| members.len() > quorum) else {
                // There is no quorum without this datanode.
                return std::future::pending().await;
            };
            if !liveness.is_unresponsive() {
                // Probe all members, because the next one to be tried may be stalled too.
                tokio::time::sleep_until(sent_at + PROBE_AFTER).await;
                members.iter().for_each(|member| member.check());
                liveness.wait_unresponsive(sent_at).await;
            }
            while members.len() - count_stalled(members).await < quorum {
                tokio::time::sleep(QUORUM_PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            response = self.next() => response,
            () = replaceable => Err(self.broken("stalled (no response to liveness probes)".into())),
        }
    }

    /// Returns the next response, and fails unless its result code is `SUCCESS`.
    pub(crate) async fn next_ok(&mut self) -> Result<Response> {
        let response = self.next().await?;
        self.check_result(response)
    }

    /// Converts a result code other than `SUCCESS` to an error.
    pub(crate) fn check_result(&self, response: Response) -> Result<Response> {
        match response.result() {
            Code::Success => Ok(response),
            result => Err(BlockError::Datanode {
                result,
                message: response.message.unwrap_or_default(),
                node: self.address.to_string(),
            }),
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    fn broken(&self, reason: String) -> BlockError {
        BlockError::unavailable(format!("datanode {}", self.address), reason)
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        let Some((waiting, call)) = self.waiting.take() else {
            return;
        };
        if let Some(waiting) = waiting.0.lock().as_mut() {
            waiting.remove(&call);
        }
    }
}
