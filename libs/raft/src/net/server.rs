//! The receiving side: routes messages to the group they are for.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use tonic::{Request, Response, Status, Streaming};

use super::client::MAX_MESSAGE;
use crate::Group;
use crate::host::Registry;
use crate::types::{MemberId, Types, Vote};
use crate::wire::{self, WireError, append_reply::Outcome, transfer_reply::Refusal};

/// The service of a host, to be added to a tonic router.
pub type RaftServiceServer = wire::raft_service_server::RaftServiceServer<RaftService>;

/// Serves Raft RPCs for all groups of a host.
pub struct RaftService {
    registry: Arc<Registry>,
}

impl RaftService {
    pub(crate) fn server(registry: Arc<Registry>) -> RaftServiceServer {
        RaftServiceServer::new(Self { registry }).max_decoding_message_size(MAX_MESSAGE)
    }

    fn group(&self, group: &[u8], to: &[u8]) -> Result<Arc<Group>, Status> {
        self.registry.route(group, to)
    }

    /// Routes and decodes a vote request, and checks that this member may vote.
    fn voter(
        &self,
        message: &wire::VoteRequest,
    ) -> Result<(Arc<Group>, VoteRequest<Types>), Status> {
        let group = self.group(&message.group, &message.to)?;
        let rpc = read_vote_request(message, group.vote())?;
        group.check_may_vote(&rpc)?;
        Ok((group, rpc))
    }
}

impl From<WireError> for Status {
    fn from(cause: WireError) -> Self {
        Self::invalid_argument(cause.to_string())
    }
}

fn stopped(cause: impl std::fmt::Display) -> Status {
    Status::unavailable(cause.to_string())
}

fn read_append(message: wire::AppendRequest) -> Result<AppendEntriesRequest<Types>, WireError> {
    let entries: Result<Vec<_>, _> = message.entries.into_iter().map(wire::read_entry).collect();
    Ok(AppendEntriesRequest {
        vote: wire::read_vote(message.vote)?,
        prev_log_id: message.prev.map(wire::read_log_id),
        entries: entries?,
        leader_commit: message.commit.map(wire::read_log_id),
    })
}

fn write_result(result: AppendResult<Types>) -> wire::AppendReply {
    let (outcome, log_id, vote) = match result {
        Ok(matched) => (Outcome::Matched, matched, None),
        Err(AppendError::Conflict { log_id, hint: _ }) => (Outcome::Conflict, Some(log_id), None),
        Err(AppendError::HigherVote(vote)) => (Outcome::HigherVote, None, Some(vote)),
    };
    wire::AppendReply {
        outcome: outcome.into(),
        log_id: log_id.as_ref().map(wire::write_log_id),
        vote: vote.as_ref().map(wire::write_vote),
    }
}

/// `own` is the current vote of the receiver.
fn read_vote_request(
    message: &wire::VoteRequest,
    own: Vote,
) -> Result<VoteRequest<Types>, WireError> {
    let vote = wire::read_vote(message.vote.clone())?;
    let mut request = VoteRequest::new(vote, message.last.map(wire::read_log_id));
    request.leadership_transfer_from =
        (message.leadership_transfer && wire::is_successor(&vote, &own)).then_some(own);
    Ok(request)
}

fn write_vote_reply(reply: &VoteResponse<Types>) -> Response<wire::VoteReply> {
    Response::new(wire::VoteReply {
        vote: Some(wire::write_vote(&reply.vote)),
        granted: reply.vote_granted,
        last: reply.last_log_id.as_ref().map(wire::write_log_id),
    })
}

/// Decodes an append, checks its sender, and records the contact.
fn admit_append(
    group: &Group,
    message: wire::AppendRequest,
) -> Result<AppendEntriesRequest<Types>, Status> {
    let idle_pause = Duration::from_millis(message.idle_pause_ms.into());
    let request = read_append(message)?;
    group.check_sender(&request.vote)?;
    group.record_contact(&request.vote, idle_pause);
    Ok(request)
}

/// Feeds a stream of appends to its group. A malformed or refused message ends the stream.
async fn append_stream(
    registry: Arc<Registry>,
    mut incoming: Streaming<wire::AppendRequest>,
) -> Result<BoxStream<'static, Result<wire::AppendReply, Status>>, Status> {
    let Some(first) = incoming.message().await? else {
        return Ok(stream::empty().boxed());
    };
    let group = registry.route(&first.group, &first.to)?;
    let first = stream::iter([admit_append(&group, first)?]);
    let rest = stream::unfold(
        (incoming, group.clone()),
        |(mut incoming, group)| async move {
            let message = incoming.message().await.ok()??;
            Some((admit_append(&group, message).ok()?, (incoming, group)))
        },
    );
    let results = group.raft().stream_append(first.chain(rest));
    Ok(results
        .map(|result| result.map(write_result).map_err(stopped))
        .boxed())
}

#[ozone_macros::boxed_async]
impl wire::raft_service_server::RaftService for RaftService {
    type AppendStream = BoxStream<'static, Result<wire::AppendReply, Status>>;

    /// Returns the reply stream without waiting for the first request, because the leader may open the stream in
    /// advance.
    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let replies = append_stream(self.registry.clone(), request.into_inner());
        Ok(Response::new(stream::once(replies).try_flatten().boxed()))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteReply>, Status> {
        let (group, rpc) = self.voter(&request.into_inner())?;
        let reply = group.raft().vote(rpc).await.map_err(stopped)?;
        Ok(write_vote_reply(&reply))
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteReply>, Status> {
        let (group, rpc) = self.voter(&request.into_inner())?;
        group.check_may_be_replaced()?;
        let reply = group.raft().pre_vote(rpc).await.map_err(stopped)?;
        Ok(write_vote_reply(&reply))
    }

    async fn install_snapshot(
        &self,
        request: Request<wire::SnapshotRequest>,
    ) -> Result<Response<wire::SnapshotReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        let vote = wire::read_vote(message.vote)?;
        group.check_sender(&vote)?;
        let vote = group
            .install_from_leader(vote, &message.leader_address)
            .await;
        let vote = vote.inspect_err(|status| {
            tracing::warn!(cause = status.message(), "cannot install a checkpoint")
        })?;
        Ok(Response::new(wire::SnapshotReply {
            vote: Some(wire::write_vote(&vote)),
        }))
    }

    type FetchCheckpointStream = BoxStream<'static, Result<wire::CheckpointPart, Status>>;

    async fn fetch_checkpoint(
        &self,
        request: Request<Streaming<wire::FetchRequest>>,
    ) -> Result<Response<Self::FetchCheckpointStream>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.ok_or(WireError("request"))?;
        let group = self.group(&first.group, &first.to)?;
        Ok(Response::new(group.serve_checkpoint(requests).await?))
    }

    async fn announce(
        &self,
        request: Request<wire::AnnounceRequest>,
    ) -> Result<Response<wire::AnnounceReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, self.registry.node_id.as_bytes())?;
        let (id, mut info) = wire::read_node(message.sender)?;
        info.layout_version = info.layout_version.max(message.software_layout);
        Ok(Response::new(group.on_announcement(
            id,
            info,
            message.joining,
        )?))
    }

    async fn compare(
        &self,
        request: Request<wire::CompareRequest>,
    ) -> Result<Response<wire::CompareReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        Ok(Response::new(group.on_comparison(message).await?))
    }

    async fn get_checksum(
        &self,
        request: Request<wire::ChecksumRequest>,
    ) -> Result<Response<wire::ChecksumReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        Ok(Response::new(group.local_checksum(message.index).await))
    }

    async fn resync(
        &self,
        request: Request<wire::MemberRequest>,
    ) -> Result<Response<wire::ResyncReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        group.mark_diverged().await?;
        Ok(Response::new(wire::ResyncReply {}))
    }

    async fn scrub(
        &self,
        request: Request<wire::MemberRequest>,
    ) -> Result<Response<wire::ScrubReply>, Status> {
        let message = request.into_inner();
        self.group(&message.group, &message.to)?.request_scrub();
        Ok(Response::new(wire::ScrubReply {}))
    }

    async fn get_condition(
        &self,
        request: Request<wire::MemberRequest>,
    ) -> Result<Response<wire::ConditionReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        Ok(Response::new(wire::ConditionReply {
            condition: group.condition().into(),
            disk_full: group.is_disk_full(),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferRequest>,
    ) -> Result<Response<wire::TransferReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        let from = wire::read_vote(message.from_leader)?;
        group.check_sender(&from)?;
        let to = MemberId(wire::read_id(&message.next_leader)?);
        if to.0 == self.registry.node_id && group.is_unusable() {
            return Err(stopped("this replica takes a new copy, and cannot lead"));
        }
        let rpc = TransferLeaderRequest::new(from, to, message.last.map(wire::read_log_id));
        let (refusal, vote, last) = match group.on_transfer(rpc).await.map_err(stopped)? {
            Ok(()) => (Refusal::None, None, None),
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                (Refusal::VoteChanged, Some(actual), None)
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                (Refusal::LogNotFlushed, None, actual)
            }
        };
        Ok(Response::new(wire::TransferReply {
            refusal: refusal.into(),
            vote: vote.as_ref().map(wire::write_vote),
            last: last.as_ref().map(wire::write_log_id),
        }))
    }

    async fn read_index(
        &self,
        request: Request<wire::ReadIndexRequest>,
    ) -> Result<Response<wire::ReadIndexReply>, Status> {
        let message = request.into_inner();
        let group = self.group(&message.group, &message.to)?;
        let read = group.read_log_id_for_follower().await.map_err(stopped)?;
        let read = read.as_ref().map(wire::write_log_id);
        Ok(Response::new(wire::ReadIndexReply { read }))
    }
}

#[cfg(test)]
mod tests {
    use super::read_vote_request;
    use crate::types::{MemberId, Vote};
    use crate::wire;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_of_the_preceding_term() {
        let [leader, candidate] = [1, 2].map(|n| MemberId(uuid::Uuid::from_u128(n)));
        let overridden = |own: Vote, leadership_transfer: bool| {
            let message = wire::VoteRequest {
                vote: Some(wire::write_vote(&Vote::new(6, candidate))),
                leadership_transfer,
                ..wire::VoteRequest::default()
            };
            read_vote_request(&message, own)
                .unwrap()
                .leadership_transfer_from
        };
        let elected = |term: u64| Vote::new_committed(term, leader);
        assert_eq!(overridden(elected(5), true), Some(elected(5)));
        assert_eq!(overridden(elected(5), false), None);
        assert_eq!(overridden(Vote::new(5, leader), true), None);
        for term in [4, 6, 7, u64::MAX] {
            assert_eq!(overridden(elected(term), true), None, "{term}");
        }
    }
}
