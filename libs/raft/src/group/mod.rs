//! The handle of one replicated state machine on this member.

mod barrier;
mod checkpoints;
mod comparison;
mod consistency;
mod damage;
mod disk_space;
mod election;
mod handover;
mod idle;
mod layout;
mod leader_changes;
mod membership;
mod open;
mod report;
mod retention;
mod scrub;
mod service;
mod status;
mod tenure;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use openraft::RaftLogReader;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader, RaftError as CoreError};
use openraft::raft::{ClientWriteResponse, VoteRequest};
use openraft::storage::RaftStateMachine;
use ozone_common::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tonic::Status;
use uuid::Uuid;

use self::barrier::Barriers;
pub use self::comparison::Comparison;
pub use self::damage::{CORRUPT_MARK, DIVERGED_MARK};
pub use self::disk_space::DISK_RESERVE;
pub use self::membership::{Member, MemberRole};
pub(crate) use self::open::Shared;
pub use self::report::Directories;
pub use self::status::{GroupStatus, Leadership, LogPosition};
pub use self::tenure::Tenure;
use crate::apply::Adapter;
use crate::divergence::History;
use crate::log::LogStore;
use crate::net::{CommitDelay, Connections};
use crate::timing::{Timing, Timings};
use crate::types::{MemberId, Proposal, Types, Vote};
use crate::{Peer, RaftError, RaftOptions, Result, wire};

pub(crate) type Raft = openraft::Raft<Types, Adapter>;

/// Maximum size of a command.
pub const MAX_COMMAND_BYTES: usize = 16 << 20;

/// Deadline of barriers and leadership transfers on fast hardware. Long enough for an election.
const WAIT_LIMIT: Duration = Duration::from_millis(2400);

/// This member's replica of a Raft group.
pub struct Group {
    id: Uuid,
    me: MemberId,
    raft: Raft,
    log: LogStore,
    adapter: Adapter,
    connections: Arc<Connections>,
    options: RaftOptions,
    leadership: watch::Receiver<Leadership>,
    timing: Arc<Timing>,
    barriers: Barriers,
    commit_delay: CommitDelay,
    service: service::ServiceState,
    damage: damage::Damage,
    /// Only the members of a service have one.
    history: Option<Arc<History>>,
    space: disk_space::DiskSpace,
    tasks: Mutex<Vec<AbortHandle>>,
}

impl Drop for Group {
    fn drop(&mut self) {
        self.tasks.lock().iter().for_each(AbortHandle::abort);
    }
}

impl Group {
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// Returns the delays that this member has measured.
    pub fn timings(&self) -> Timings {
        self.timing.timings()
    }

    /// Lengthens a deadline that suits fast hardware, as far as slow disks, slow links or the configuration have
    /// lengthened the election timeout.
    pub fn stretch(&self, deadline: Duration) -> Duration {
        self.timing.stretch(deadline)
    }

    /// Replicates a command and returns the state machine's reply.
    ///
    /// After [`RaftError::NotLeader`] and [`RaftError::TooLarge`] the command had no effect. After
    /// [`RaftError::LeaderChanged`] and [`RaftError::Timeout`] it may still take effect.
    pub fn propose(&self, data: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async move {
            let limit = self.options.propose_timeout;
            tokio::time::timeout(limit, self.propose_without_timeout(data))
                .await
                .unwrap_or(Err(RaftError::Timeout(limit)))
        })
    }

    /// Like [`propose`](Self::propose), but waits for as long as this member is the leader.
    pub fn propose_without_timeout(&self, data: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async move {
            if data.len() > MAX_COMMAND_BYTES {
                return Err(RaftError::TooLarge {
                    size: data.len(),
                    limit: MAX_COMMAND_BYTES,
                });
            }
            self.check_writable()?;
            let response = self.propose_when_leading(Proposal::Command(data)).await?;
            if response.log_id.index() < self.adapter.skipped_to() {
                self.check_writable()?;
                // The other members apply the command.
                return Err(RaftError::LeaderChanged { leader: None });
            }
            Ok(response.data)
        })
    }

    fn check_writable(&self) -> Result<()> {
        if self.is_read_only() {
            return Err(RaftError::ReadOnly(self.corruption().unwrap_or_default()));
        }
        Ok(())
    }

    async fn propose_when_leading(&self, proposal: Proposal) -> Result<ClientWriteResponse<Types>> {
        let began = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));
        loop {
            let refusal = match self.raft.client_write(proposal.clone()).await {
                Ok(response) => return Ok(response),
                Err(refusal) => refusal,
            };
            // A leader rejects writes until a quorum has acknowledged a recent request.
            let fresh = matches!(
                &refusal,
                CoreError::APIError(ClientWriteError::ForwardToLeader(f))
                    if f.reason == ForwardReason::LeaseExpired
            );
            if !fresh || began.elapsed() > self.timing.election_timeout() {
                return Err(self.write_error(refusal));
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Waits until this member has applied every command acknowledged before the call. A subsequent read of the local
    /// state is linearizable.
    ///
    /// A leader with a valid lease sends no messages; a follower requests a read index from the leader. Concurrent
    /// calls share one barrier.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let limit = self.stretch(WAIT_LIMIT);
            tokio::time::timeout(limit, self.barriers.pass(|| self.barrier()))
                .await
                .unwrap_or(Err(RaftError::Timeout(limit)))
        })
    }

    /// Waits until this member has applied the entry at `index`.
    pub async fn wait_applied(&self, index: u64) {
        self.adapter.wait_applied(index).await;
    }

    /// Transfers leadership to `to` and waits until that member is the leader.
    pub fn transfer_leadership(&self, to: Uuid) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !self.is_leader() {
                return Err(RaftError::NotLeader {
                    leader: self.leader(),
                });
            }
            if !self.status().members.iter().any(|member| member.id == to) {
                return Err(RaftError::Members(format!("{to} is not a member")));
            }
            if to == self.me.0 {
                return Ok(());
            }
            // Writes stop during a transfer, so it must not begin towards a member that cannot take over.
            if !self.is_available(to) {
                return Err(RaftError::Members(format!(
                    "{to} is down or far behind: start it, or choose another member"
                )));
            }
            self.check_successor(to).await?;
            self.transfer_to(to).await
        })
    }

    async fn transfer_to(&self, to: Uuid) -> Result<()> {
        let term = self.term();
        self.service.leader_changes.lock().record_transfer(term);
        self.raft
            .trigger()
            .transfer_leader(MemberId(to))
            .await
            .map_err(fatal)?;
        let limit = self.stretch(WAIT_LIMIT) + self.timing.election_time();
        let mut watch = self.leadership.clone();
        let done = watch.wait_for(|seen| seen.leader.as_ref().is_some_and(|peer| peer.id == to));
        match tokio::time::timeout(limit, done).await {
            Err(_) => Err(RaftError::Timeout(limit)),
            Ok(Err(_)) => Err(RaftError::ShuttingDown),
            Ok(Ok(_)) => Ok(()),
        }
    }

    fn write_error(&self, error: CoreError<Types, ClientWriteError<Types>>) -> RaftError {
        match error {
            CoreError::Fatal(cause) => fatal(cause),
            CoreError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                RaftError::NotLeader {
                    leader: peer_of(forward),
                }
            }
            CoreError::APIError(ClientWriteError::LogEntryDiscarded(forward)) => {
                RaftError::LeaderChanged {
                    leader: peer_of(forward),
                }
            }
            CoreError::APIError(other) => RaftError::Members(other.to_string()),
        }
    }

    fn request_to(&self, member: Uuid) -> wire::MemberRequest {
        wire::MemberRequest {
            group: wire::write_id(self.id),
            to: wire::write_id(member),
        }
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Rejects a message with `vote` if its sender or this member is fenced.
    pub(crate) fn check_sender(&self, vote: &Vote) -> Result<(), Status> {
        self.history
            .as_ref()
            .map_or(Ok(()), |own| own.check_sender(vote))
    }

    /// The last vote that this member has stored.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Rejects a candidate that would begin a second history.
    pub(crate) fn check_may_vote(&self, request: &VoteRequest<Types>) -> Result<(), Status> {
        self.check_sender(&request.vote)?;
        if let Some(history) = self
            .history
            .as_ref()
            .filter(|_| request.leadership_transfer_from.is_none())
        {
            let stored = self.membership();
            history.check_candidate(request.last_log_id, |id| stored.get_node(id).is_some())?;
        }
        Ok(())
    }

    /// Stops the group and flushes the state machine, so that the next start replays nothing. If the flush fails, the
    /// log still has the entries.
    ///
    /// With `all`, first applies the rest of the log, including uncommitted entries.
    pub(crate) async fn close(&self, all: bool) -> Result<()> {
        self.tasks.lock().iter().for_each(AbortHandle::abort);
        if let Err(cause) = self.raft.shutdown().await {
            tracing::error!(group = %self.id, %cause, "Raft group did not shut down cleanly");
        }
        if all {
            let applied = self.apply_rest().await;
            applied.map_err(|cause| RaftError::Fatal(format!("cannot apply the log: {cause}")))?;
        }
        let flushed = self.adapter.flush().await;
        if let Err(cause) = &flushed {
            tracing::error!(group = %self.id, %cause, "cannot flush the state machine at shutdown");
        }
        if let Err(cause) = self.log.drain().await {
            tracing::error!(group = %self.id, %cause, "cannot finish log writes at shutdown");
        }
        let done = flushed.map(drop);
        done.map_err(|cause| RaftError::Fatal(format!("cannot flush the state machine: {cause}")))
    }

    async fn apply_rest(&self) -> std::io::Result<()> {
        let from = self.adapter.position().next();
        let mut log = self.log.clone();
        let entries = log
            .entries_stream(from..)
            .await
            .map_ok(|entry| (entry, None));
        self.adapter.clone().apply(Box::pin(entries)).await
    }
}

fn fatal(cause: openraft::errors::Fatal<Types>) -> RaftError {
    match cause {
        openraft::errors::Fatal::Stopped => RaftError::ShuttingDown,
        other => RaftError::Fatal(other.to_string()),
    }
}

fn peer_of(forward: ForwardToLeader<Types>) -> Option<Peer> {
    let (id, node) = forward.leader_id.zip(forward.leader_node)?;
    Some(Peer {
        id: id.0,
        address: node.address,
    })
}
