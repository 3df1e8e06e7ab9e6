//! This member's view of a group's status.

use std::time::Duration;

use futures::future::OptionFuture;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use super::{Group, Raft};
use crate::types::{MemberId, StoredMembership, Types, position};
use crate::{Peer, RaftError, Result};

/// This member's view of the current leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Whether this member is the leader.
    pub is_leader: bool,
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<Peer>,
}

/// Identifies a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Term of the leader that wrote the entry.
    pub term: u64,
    pub index: u64,
}

/// The status of a group on this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    pub leadership: Leadership,
    /// Index of the last entry of the log.
    pub last_log: Option<u64>,
    /// Last entry known to be stored on a quorum.
    pub committed: Option<LogPosition>,
    /// Last entry applied to the state machine.
    pub applied: Option<LogPosition>,
    /// Last entry that is durable in the state machine, as of this process's last flush.
    pub flushed: Option<LogPosition>,
    /// Last entry purged from the log.
    pub purged: Option<LogPosition>,
    /// Voting members.
    pub members: Vec<Peer>,
    /// Non-voting members.
    pub learners: Vec<Peer>,
}

fn peer(membership: &StoredMembership, id: MemberId) -> Option<Peer> {
    let node = membership.get_node(&id)?;
    Some(Peer {
        id: id.0,
        address: node.address.clone(),
    })
}

fn leadership(metrics: &RaftServerMetrics<Types>) -> Leadership {
    let leader = metrics
        .current_leader
        .and_then(|id| peer(&metrics.membership_config, id));
    Leadership {
        is_leader: metrics.state.is_leader(),
        term: metrics.vote.leader_id.term,
        leader,
    }
}

/// Returns why the group stopped, unless it was shut down on request.
fn fault(metrics: &RaftMetrics<Types>) -> Option<String> {
    match &metrics.running_state {
        Ok(()) | Err(Fatal::Stopped) => None,
        Err(cause) => Some(cause.to_string()),
    }
}

/// Publishes leadership changes until openraft stops.
pub(super) async fn publish_leadership(raft: Raft, sender: watch::Sender<Leadership>) {
    let mut metrics = raft.server_metrics();
    drop(raft);
    loop {
        let now = leadership(&metrics.borrow_watched());
        sender.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
        if metrics.changed().await.is_err() {
            sender.send_modify(|last| (last.is_leader, last.leader) = (false, None));
            return;
        }
    }
}

impl Group {
    /// Returns whether this member considers itself the leader. The result may be stale; a proposal or a
    /// [barrier](Self::read_barrier) verifies it.
    pub fn is_leader(&self) -> bool {
        self.leadership.borrow().is_leader
    }

    /// Returns the leader, if known.
    pub fn leader(&self) -> Option<Peer> {
        self.leadership.borrow().leader.clone()
    }

    /// Returns the latest term seen.
    pub fn term(&self) -> u64 {
        self.leadership.borrow().term
    }

    /// Subscribes to leadership changes.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Waits until a leader is known.
    pub async fn wait_for_leader(&self, limit: Duration) -> Result<Peer> {
        let mut watch = self.leadership.clone();
        let known = watch.wait_for(|l| l.leader.is_some());
        match tokio::time::timeout(limit, known).await {
            Err(_) => Err(RaftError::Timeout(limit)),
            Ok(Err(_)) => Err(RaftError::ShuttingDown),
            Ok(Ok(seen)) => seen.leader.clone().ok_or(RaftError::ShuttingDown),
        }
    }

    /// Returns the replication lag, in entries, of the slowest member that has replied to this leader. Returns 0 on a
    /// follower.
    pub fn max_follower_lag(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (Some(last), Some(progress)) = (metrics.last_log_index, &metrics.replication) else {
            return 0;
        };
        let reached = progress.values().flatten().map(|at| at.index);
        last.saturating_sub(reached.min().unwrap_or(last))
    }

    /// Returns the size of this member's log, without preallocated space.
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes()
    }

    /// Returns the cause if the group has failed on this member; see [`RaftError::Fatal`].
    pub fn fault(&self) -> Option<String> {
        fault(&self.raft.metrics().borrow_watched())
    }

    /// Waits until the group fails on this member, or removes or fences it, and returns the cause. Never returns after a normal
    /// shutdown.
    pub async fn failed(&self) -> RaftError {
        let mut removed = self.service.removed.subscribe();
        let fenced = OptionFuture::from(self.history.as_ref().map(|own| own.fenced()));
        tokio::select! {
            Some(fenced) = fenced => fenced,
            stopped = self.stopped() => stopped,
            _ = removed.wait_for(|removed| *removed) => RaftError::Removed,
        }
    }

    async fn stopped(&self) -> RaftError {
        // This channel closes when openraft stops. Those of openraft change with every request.
        let mut rarely_changed = self.watch_leadership();
        while rarely_changed.changed().await.is_ok() {}
        match self.fault() {
            Some(cause) => RaftError::Fatal(cause),
            None => std::future::pending().await,
        }
    }

    pub fn status(&self) -> GroupStatus {
        let metrics: RaftMetrics<Types> = self.raft.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        let peers = |ids: &mut dyn Iterator<Item = MemberId>| {
            ids.filter_map(|id| peer(membership, id))
                .collect::<Vec<_>>()
        };
        let members = peers(&mut membership.membership().voter_ids());
        let learners = peers(&mut membership.membership().non_write_voter_ids());
        GroupStatus {
            leadership: self.leadership.borrow().clone(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.as_ref().map(position),
            applied: metrics.last_applied.as_ref().map(position),
            flushed: metrics.snapshot.as_ref().map(position),
            purged: metrics.purged.as_ref().map(position),
            members,
            learners,
        }
    }
}
