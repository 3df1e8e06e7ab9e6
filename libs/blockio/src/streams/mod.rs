//! Multiplexed command streams to datanodes, with flow control (docs/design/data-path.md).
//!
//! Starting a request never waits: the callers' windows bound the memory. A timeout measures time without progress.

mod link;
mod order;
mod queue;
mod silence;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dashmap::DashMap;
use futures::future::join_all;
use ozone_common::waiting::Wait;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, ContainerCommandResponseProto as Response,
    Result as Code,
};
use ozone_rpc::channel::Channels;
use ozone_rpc::liveness::{Liveness, PROBE_AFTER};
use ozone_telemetry::request::current_context;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;

use crate::error::{BlockError, Result};
use crate::location::{BlockRange, Member};
use crate::progress;
use link::{Kind, Link};
use queue::Position;
use silence::Silence;

/// Pacing: the interval between probes for a live quorum.
const QUORUM_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Bytes that leave within this time of a call's start may only have filled a socket.
const SOCKET_TIME: Duration = Duration::from_secs(1);

type Links = DashMap<(Arc<str>, Kind), Arc<Link>>;

/// The streams to all datanodes that a client, or a forwarding datanode, has used.
#[derive(Debug)]
pub struct Streams {
    links: Arc<Links>,
    silence: Arc<Silence>,
    /// The encoded `LoadOrigin` of all requests. Empty for the cluster's own work.
    origin: Bytes,
    client_id: Bytes,
    channels: Arc<Channels>,
}

/// A queued or running request. Dropping it cancels it.
#[derive(Debug)]
pub struct PendingCall {
    responses: UnboundedReceiver<Result<Response, String>>,
    link: Arc<Link>,
    silence: Arc<Silence>,
    id: u64,
    /// `None` if the address is invalid.
    liveness: Option<Arc<Liveness>>,
    address: Arc<str>,
    started: Instant,
    /// The latest progress that this handle has seen.
    progress: Instant,
    timeout: Duration,
    has_timed_out: bool,
}

impl Streams {
    /// Creates the streams. Connections open on first use.
    pub fn new(channels: Arc<Channels>) -> Self {
        Self {
            links: Arc::default(),
            silence: Arc::default(),
            origin: Bytes::new(),
            client_id: Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes()),
            channels,
        }
    }

    pub(crate) fn with_origin(&self, origin: Bytes) -> Self {
        Self {
            links: self.links.clone(),
            silence: self.silence.clone(),
            origin,
            client_id: self.client_id.clone(),
            channels: self.channels.clone(),
        }
    }

    /// Queues a request that fails after `timeout` without progress. The chunks of a block arrive in the order of these
    /// calls. The returned handle reports all errors, including those of the connection.
    pub fn send(&self, address: Arc<str>, mut request: Request, timeout: Duration) -> PendingCall {
        request.trace_id = current_context();
        request.client_id = Some(self.client_id.clone());
        request.report_progress = Some(true);
        request.origin = Some(self.origin.clone());
        let link = self.link(&address, Kind::of(&request));
        let (sender, responses) = unbounded_channel();
        let started = Instant::now();
        self.silence.extend(started);
        PendingCall {
            responses,
            silence: self.silence.clone(),
            id: link.send(&self.channels, &address, request, sender),
            link,
            liveness: self.channels.liveness(&address).ok(),
            address,
            started,
            progress: started,
            timeout,
            has_timed_out: false,
        }
    }

    pub(crate) fn silence(&self) -> Duration {
        self.silence.length(Instant::now())
    }

    /// Like [`send`](Self::send), to a member.
    pub(crate) fn start(
        &self,
        to: &Member,
        mut request: Request,
        timeout: Duration,
    ) -> PendingCall {
        request.datanode_uuid.clone_from(&to.uuid);
        self.send(to.address.clone(), request, timeout)
    }

    /// Resolves when the read of `range` from `member` has made no progress for `limit`.
    pub(crate) async fn read_stalls(&self, member: &Member, range: &BlockRange, limit: Duration) {
        let mut since = Instant::now();
        loop {
            tokio::time::sleep_until(since + limit).await;
            match self.read_progress(member, range) {
                Some(at) if at > since => since = at,
                _ => return,
            }
        }
    }

    /// Returns when the read of `range` last made progress, or `None` if it does not wait for `member`.
    pub(crate) fn read_progress(&self, member: &Member, range: &BlockRange) -> Option<Instant> {
        self.read_call(member, range).map(|(_, at)| at)
    }

    /// Like [`read_progress`](Self::read_progress), with the id of the call.
    pub(crate) fn read_call(&self, member: &Member, range: &BlockRange) -> Option<(u64, Instant)> {
        let link = self.link(&member.address, Kind::Read);
        let id = link.find(Position {
            container: range.location.container as i64,
            block: range.location.local as i64,
            offset: range.offset,
        })?;
        Some((id, link.progress(id)?))
    }

    /// Returns the datanode's liveness probe, or `None` if its address is invalid.
    pub(crate) fn liveness(&self, member: &Member) -> Option<Arc<Liveness>> {
        let liveness = self.channels.liveness(&member.address).ok();
        liveness.inspect(|it| it.expect_full_links())
    }

    fn link(&self, address: &Arc<str>, kind: Kind) -> Arc<Link> {
        self.links
            .entry((address.clone(), kind))
            .or_default()
            .clone()
    }
}

async fn count_stalled(nodes: &[Arc<Liveness>]) -> usize {
    join_all(nodes.iter().map(|node| node.responds())).await;
    nodes.iter().filter(|node| node.is_unresponsive()).count()
}

impl PendingCall {
    /// Returns the next response without checking its result code. Fails if the stream breaks, or after the timeout.
    /// Cancel safe.
    pub async fn response(&mut self) -> Result<Response> {
        let (link, id) = (self.link.clone(), self.id);
        let (silence, sent) = (self.silence.clone(), self.started + SOCKET_TIME);
        let sample = || {
            let latest = link.progress(id);
            match latest.is_some_and(|at| at > sent && at.elapsed() < SOCKET_TIME) {
                true => silence.end(),
                false => silence.extend(Instant::now()),
            }
            latest.map(|at| (id, at))
        };
        let response = progress::follow(self.receive(), sample).await?;
        silence.end();
        // A read advances only with data that it can use, which a damaged replica or too few units do not give.
        if response.result() == Code::Success && !matches!(response.body, Some(Reply::ReadBlock(_)))
        {
            progress::record();
        }
        Ok(response)
    }

    async fn receive(&mut self) -> Result<Response> {
        let _wait = Wait::begin(|| format!("datanode {}", self.address));
        let received = loop {
            let deadline = self.progress + self.timeout;
            if let Ok(received) = tokio::time::timeout_at(deadline, self.responses.recv()).await {
                break received;
            }
            match self.link.progress(self.id) {
                Some(at) if at > self.progress => self.progress = at,
                Some(_) => {
                    self.has_timed_out = true;
                    return Err(BlockError::no_response(&self.address, self.timeout));
                }
                None => break self.responses.recv().await,
            }
        };
        let received = received.unwrap_or_else(|| Err("the response has ended early".into()));
        received.map_err(|reason| self.broken(reason))
    }

    /// Like [`response`](Self::response), but fails early if the datanode is stalled while a quorum of `members` is not. One that
    /// refuses connections may be live at another address. Cancel safe.
    pub(crate) async fn next_unless_stalled(
        &mut self,
        members: &[Arc<Liveness>],
    ) -> Result<Response> {
        let (liveness, sent_at) = (self.liveness.clone(), self.started);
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
            response = self.response() => response,
            () = replaceable => Err(self.broken("stalled (no response to liveness probes)".into())),
        }
    }

    /// Returns the next response, and fails unless its result code is `SUCCESS`.
    pub(crate) async fn next_ok(&mut self) -> Result<Response> {
        let response = self.response().await?;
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

    /// Whether a response or a failure waits to be taken.
    pub(crate) fn is_answered(&self) -> bool {
        !self.responses.is_empty()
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
        let is_silent = self
            .liveness
            .as_ref()
            .is_some_and(|it| it.is_unresponsive());
        self.link.abandon(self.id, self.has_timed_out || is_silent);
    }
}
