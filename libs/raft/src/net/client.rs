//! The sending side: openraft's network over tonic.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{CommitDelay, StreamResets};
use crate::apply::Snapshot;
use crate::config::{MemberInfo, Peer};
use crate::connect::Connect;
use crate::divergence::History;
use crate::timing::Timing;
use crate::types::{LogId, MemberId, Types, Vote};
use crate::wire::{self, WireError, append_reply::Outcome, raft_service_client::RaftServiceClient};

pub(crate) type Client = RaftServiceClient<Channel>;
type RpcError = RPCError<Types>;

/// Maximum message size in bytes; well above the largest entry.
pub(super) const MAX_MESSAGE: usize = 64 << 20;

/// Channels by address.
pub(crate) struct Connections {
    connect: Arc<dyn Connect>,
    channels: Mutex<HashMap<String, Channel>>,
    /// Addresses that override the ones in the log.
    moved: Mutex<HashMap<Uuid, String>>,
}

impl Connections {
    pub(crate) fn new(connect: Arc<dyn Connect>) -> Self {
        Self {
            connect,
            channels: Mutex::default(),
            moved: Mutex::default(),
        }
    }

    /// Overrides the address that logs record for this member.
    pub(crate) fn relocate(&self, peer: Peer) {
        self.moved.lock().insert(peer.id, peer.address);
    }

    /// Returns `peer` with its latest known address.
    pub(crate) fn locate(&self, peer: &Peer) -> Peer {
        let moved = self.moved.lock();
        let address = moved.get(&peer.id).unwrap_or(&peer.address).clone();
        Peer {
            id: peer.id,
            address,
        }
    }

    pub(crate) fn client(&self, peer: &Peer) -> std::io::Result<Client> {
        self.client_at(self.locate(peer))
    }

    /// Like [`client`](Self::client), for the address in `peer`.
    pub(crate) fn client_at(&self, peer: Peer) -> std::io::Result<Client> {
        let mut channels = self.channels.lock();
        let channel = match channels.get(&peer.address) {
            Some(channel) => channel.clone(),
            None => {
                let channel = self.connect.channel(&peer)?;
                channels.insert(peer.address, channel.clone());
                channel
            }
        };
        Ok(Client::new(channel).max_decoding_message_size(MAX_MESSAGE))
    }
}

/// The network of one group.
pub(crate) struct Network {
    pub(crate) group: Uuid,
    pub(crate) me: MemberId,
    pub(crate) connections: Arc<Connections>,
    pub(crate) resets: StreamResets,
    pub(crate) commit_delay: CommitDelay,
    pub(crate) history: Option<Arc<History>>,
    pub(crate) timing: Arc<Timing>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: MemberId, node: &MemberInfo) -> PeerClient {
        PeerClient {
            group: wire::write_id(self.group),
            to: wire::write_id(target.0),
            me: self.me,
            target,
            peer: Peer {
                id: target.0,
                address: node.address.clone(),
            },
            connections: self.connections.clone(),
            resets: self.resets.clone(),
            commit_delay: self.commit_delay.clone(),
            history: self.history.clone(),
            timing: self.timing.clone(),
            sends_heartbeats: false,
            idle_call: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, node: &MemberInfo) -> PeerClient {
        let mut client = self.new_client(target, node).await;
        client.sends_heartbeats = true;
        client
    }
}

/// One group's client for one other member.
pub(crate) struct PeerClient {
    group: Bytes,
    to: Bytes,
    me: MemberId,
    target: MemberId,
    peer: Peer,
    connections: Arc<Connections>,
    resets: StreamResets,
    commit_delay: CommitDelay,
    history: Option<Arc<History>>,
    timing: Arc<Timing>,
    /// Whether each append is a heartbeat, whose reply has a deadline.
    sends_heartbeats: bool,
    idle_call: Option<IdleCall>,
}

/// The call that the heartbeats of an idle group share. Each of its requests has had its reply.
struct IdleCall {
    requests: mpsc::Sender<wire::AppendRequest>,
    replies: Streaming<wire::AppendReply>,
}

fn unreachable(cause: &(impl std::error::Error + 'static)) -> RpcError {
    RPCError::Unreachable(Unreachable::new(cause))
}

fn closed() -> RpcError {
    unreachable(&std::io::Error::from(std::io::ErrorKind::UnexpectedEof))
}

impl PeerClient {
    /// A member with another history counts as unreachable.
    async fn client(&self) -> Result<Client, RpcError> {
        let mut client = self
            .connections
            .client(&self.peer)
            .map_err(|e| unreachable(&e))?;
        if let Some(history) = &self.history {
            let agreed = history.agree(self.target, &mut client).await;
            agreed.map_err(|e| unreachable(&e))?;
        }
        Ok(client)
    }

    /// Returns this member's latest known address.
    fn own_address(&self, snapshot: &Snapshot) -> String {
        let stored = snapshot.meta.last_membership.get_node(&self.me);
        let address = stored.map(|info| info.address.clone()).unwrap_or_default();
        self.connections
            .locate(&Peer {
                id: self.me.0,
                address,
            })
            .address
    }

    /// Runs an RPC with a timeout.
    async fn call<T>(
        &self,
        action: RPCTypes,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        let limit = self.timing.request_timeout();
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(unreachable(&status)),
            Err(_) => {
                let (id, target) = (self.me, self.target);
                Err(RPCError::Timeout(Timeout {
                    action,
                    id,
                    target,
                    timeout: limit,
                }))
            }
        }
    }

    fn vote_request(&self, rpc: &VoteRequest<Types>) -> wire::VoteRequest {
        wire::VoteRequest {
            group: self.group.clone(),
            to: self.to.clone(),
            vote: Some(wire::write_vote(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(wire::write_log_id),
            leadership_transfer: rpc
                .leadership_transfer_from
                .is_some_and(|leader| wire::is_successor(&rpc.vote, &leader)),
        }
    }

    /// Sends a heartbeat of an idle group, and keeps the call for the next one only after a success.
    ///
    /// Suppose that leader A gave up on a reply of B, and kept the call. A would take that reply for the answer to its next
    /// heartbeat, and read for longer than B has promised.
    async fn send_idle_heartbeat(
        &mut self,
        rpc: &AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, RpcError> {
        let kept = self.idle_call.take();
        let mut client = self.client().await?;
        let request = append_request(self.group.clone(), self.to.clone(), rpc, &self.timing);
        let sent = Instant::now();
        let mut call = match kept {
            Some(call) => {
                call.requests
                    .try_send(request)
                    .map_err(|e| unreachable(&e))?;
                call
            }
            None => {
                let (requests, further) = mpsc::channel(1);
                let all = futures::stream::iter([request]).chain(ReceiverStream::new(further));
                let replies = self
                    .call(RPCTypes::AppendEntries, client.append(all))
                    .await?;
                IdleCall { requests, replies }
            }
        };
        let reply = tokio::time::timeout(self.timing.idle_reply_timeout(), call.replies.message())
            .await
            .map_err(|e| unreachable(&e))?
            .map_err(|e| unreachable(&e))?;
        let result = read_reply(reply.ok_or_else(closed)?).map_err(|e| unreachable(&e))?;
        self.timing.record_round_trip(self.target.0, sent.elapsed());
        if result.is_ok() {
            self.idle_call = Some(call);
            if let Some(history) = &self.history {
                history.extend_agreement(self.target);
            }
        }
        Ok(result)
    }

    async fn open_append<S>(
        &mut self,
        mut input: S,
        option: RPCOption,
    ) -> Result<BoxStream<'static, Result<AppendResult<Types>, RpcError>>, RpcError>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        // openraft implements its backoff inside the request stream. A call to an unreachable member fails without
        // polling the stream, so take the first request before calling.
        let Some(first) = input.next().await else {
            return Ok(futures::stream::empty().boxed());
        };
        if self.sends_heartbeats && !self.timing.idle_pause().is_zero() {
            let result = self.send_idle_heartbeat(&first).await?;
            return Ok(futures::stream::iter([Ok(result)]).boxed());
        }
        // A call for each heartbeat costs more, but its headers tell a slow link from a slow disk.
        self.idle_call = None;
        // The transport may poll the requests after the call has failed, when their entries may have been purged.
        let (calling, call_ended) = tokio::sync::oneshot::channel::<()>();
        let input = futures::stream::iter([first])
            .chain(self.commit_delay.clone().coalesce(input))
            .take_until(call_ended);
        let (group, to, timing) = (self.group.clone(), self.to.clone(), self.timing.clone());
        let requests =
            input.map(move |rpc| append_request(group.clone(), to.clone(), &rpc, &timing));
        let mut client = self.client().await?;
        let sent = Instant::now();
        let replies = self
            .call(RPCTypes::AppendEntries, client.append(requests))
            .await?;
        let round_trip = sent.elapsed();
        if self.sends_heartbeats {
            self.timing.record_round_trip(self.target.0, round_trip);
        }
        let results = replies.map(|reply| {
            reply
                .map_err(|e| unreachable(&e))
                .and_then(|r| read_reply(r).map_err(|e| unreachable(&e)))
        });
        let (history, target) = (self.history.clone(), self.target);
        let results = results.inspect(move |result| {
            if matches!(result, Ok(Ok(_) | Err(AppendError::Conflict { .. })))
                && let Some(history) = &history
            {
                history.extend_agreement(target);
            }
        });
        // openraft sends the next heartbeat only after this call has ended, so one slow reply would let the member's
        // election timer expire.
        //
        // The deadline starts after the response headers, which a running member sends at once. Suppose that it covered
        // them. With a round trip above the interval, no heartbeat would succeed. A paused member would also find a reset
        // stream for each interval, and at 20 of those its HTTP/2 server closes the connection that all groups share.
        let reply_timeout = self
            .sends_heartbeats
            .then(|| (option.hard_ttl() + round_trip.max(self.timing.network_delay())) * 2);
        let lags = self.resets.clone().wait(self.target);
        let reset = Box::pin(async move {
            match tokio::time::timeout(reply_timeout.unwrap_or(Duration::MAX), lags).await {
                Ok(()) => "the member lags by more than the log retains",
                Err(_) => "the member has not answered a heartbeat in time",
            }
        });
        let open = (results, reset, calling);
        let until_reset = futures::stream::unfold(Some(open), |open| async move {
            let (mut results, mut reset, calling) = open?;
            let result = tokio::select! {
                biased;
                cause = &mut reset => {
                    return Some((Err(unreachable(&std::io::Error::other(cause))), None));
                }
                result = results.next() => result?,
            };
            Some((result, Some((results, reset, calling))))
        });
        Ok(until_reset.fuse().boxed())
    }
}

fn append_request(
    group: Bytes,
    to: Bytes,
    rpc: &AppendEntriesRequest<Types>,
    timing: &Timing,
) -> wire::AppendRequest {
    wire::AppendRequest {
        group,
        to,
        vote: Some(wire::write_vote(&rpc.vote)),
        prev: rpc.prev_log_id.as_ref().map(wire::write_log_id),
        entries: rpc.entries.iter().map(wire::write_entry).collect(),
        commit: rpc.leader_commit.as_ref().map(wire::write_log_id),
        idle_pause_ms: u32::try_from(timing.idle_pause().as_millis()).unwrap_or(u32::MAX),
    }
}

fn read_reply(reply: wire::AppendReply) -> Result<AppendResult<Types>, WireError> {
    let at = reply.log_id.map(wire::read_log_id);
    match Outcome::try_from(reply.outcome) {
        Ok(Outcome::Matched) => Ok(Ok(at)),
        Ok(Outcome::Conflict) => Ok(Err(AppendError::Conflict {
            log_id: at.ok_or(WireError("conflict"))?,
            hint: None,
        })),
        Ok(Outcome::HigherVote) => Ok(Err(AppendError::HigherVote(wire::read_vote(reply.vote)?))),
        _ => Err(WireError("outcome")),
    }
}

fn read_vote_reply(reply: wire::VoteReply) -> Result<VoteResponse<Types>, WireError> {
    let last: Option<LogId> = reply.last.map(wire::read_log_id);
    Ok(VoteResponse::new(
        wire::read_vote(reply.vote)?,
        last,
        reply.granted,
    ))
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Option<crate::checkpoint::Checkpoint>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RpcError> {
        let input = futures::stream::iter([rpc]);
        let mut replies = self.open_append(input, option).await?;
        let reply = replies.try_next().await?;
        reply.ok_or_else(closed)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let replies: BoxStream<'s, _> = self.open_append(input, option).await?;
            Ok(replies)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let mut client = self.client().await?;
        let call = client.vote(self.vote_request(&rpc));
        let reply = self.call(RPCTypes::Vote, call).await?;
        read_vote_reply(reply).map_err(|e| unreachable(&e))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let mut client = self.client().await?;
        let call = client.pre_vote(self.vote_request(&rpc));
        let reply = self.call(RPCTypes::Vote, call).await?;
        read_vote_reply(reply).map_err(|e| unreachable(&e))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // The member fetches a newer state than `snapshot`, and then skips the entries in between.
        let request = wire::SnapshotRequest {
            group: self.group.clone(),
            to: self.to.clone(),
            vote: Some(wire::write_vote(&vote)),
            leader_address: self.own_address(&snapshot),
        };
        let mut client = self.client().await.map_err(StreamingError::from)?;
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = client.install_snapshot(request) => {
                let sent = sent.map_err(|status| StreamingError::from(unreachable(&status)))?;
                let vote = wire::read_vote(sent.into_inner().vote)
                    .map_err(|e| StreamingError::from(unreachable(&e)))?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        let message = wire::TransferRequest {
            group: self.group.clone(),
            to: self.to.clone(),
            from_leader: Some(wire::write_vote(req.from_leader())),
            next_leader: wire::write_id(req.to_node_id().0),
            last: req.last_log_id().map(wire::write_log_id),
        };
        let mut client = self.client().await?;
        let call = client.transfer_leader(message);
        let reply = self.call(RPCTypes::TransferLeader, call).await?;
        read_transfer_reply(&req, reply).map_err(|e| unreachable(&e))
    }
}

fn read_transfer_reply(
    req: &TransferLeaderRequest<Types>,
    reply: wire::TransferReply,
) -> Result<TransferLeaderResponse<Types>, WireError> {
    use wire::transfer_reply::Refusal;
    Ok(match Refusal::try_from(reply.refusal) {
        Ok(Refusal::None) => Ok(()),
        Ok(Refusal::VoteChanged) => Err(TransferLeaderError::VoteChanged {
            expected: *req.from_leader(),
            actual: wire::read_vote(reply.vote)?,
        }),
        Ok(Refusal::LogNotFlushed) => Err(TransferLeaderError::LogNotFlushed {
            expected: req.last_log_id().copied(),
            actual: reply.last.map(wire::read_log_id),
        }),
        Err(_) => return Err(WireError("refusal")),
    })
}
