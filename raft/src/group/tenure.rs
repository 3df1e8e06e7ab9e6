//! A leader's uninterrupted time in office, to which its soft state belongs.
//!
//! Raft lets a leader that is cut off keep its title, and lets a former leader read as a follower. Neither may use
//! leases, locks or caches from before. A tenure ends in both cases, and also when the replica is found to differ.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Barriers, Group, Member, MemberRole, WAIT_LIMIT, fatal};
use crate::types::MemberId;
use crate::{RaftError, Result};

/// How long a leader may apply nothing, although a follower has newer entries, before it steps down.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// Number of checks within that time. Counting them ignores pauses of the whole process.
const STALL_CHECKS: u32 = 4;

/// One uninterrupted period in which this member leads with a quorum. A term may have several.
pub struct Tenure {
    group: Arc<Group>,
    term: u64,
    ended: watch::Receiver<bool>,
    barriers: Barriers,
}

impl Group {
    /// Returns whether this member leads, and a quorum has answered it so recently that no other can be elected yet.
    pub fn has_quorum(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let limit = self.options.election_max + self.options.election_min;
        metrics.state.is_leader()
            && (metrics
                .membership_config
                .voter_ids()
                .all(|id| id == self.me)
                || metrics
                    .last_quorum_acked
                    .is_some_and(|at| at.elapsed() < limit))
    }

    fn can_serve(&self, term: u64) -> bool {
        let seen = self.leadership.borrow().clone();
        seen.is_leader && seen.term == term && self.has_quorum() && !self.is_diverged()
    }

    /// Waits for the next change of leadership, or for a heartbeat interval while this member is the leader.
    async fn wait_for_change(&self, seen: &mut watch::Receiver<super::Leadership>) -> Result<()> {
        let limit = if self.is_leader() {
            self.options.heartbeat
        } else {
            Duration::MAX
        };
        match timeout(limit, seen.changed()).await {
            Ok(Err(_)) => Err(RaftError::ShuttingDown),
            _ => Ok(()),
        }
    }

    /// Hands the leadership to an available voter, if this member leads. Before a shutdown, it saves clients the wait
    /// for an election.
    pub async fn step_down(&self) {
        let is_successor =
            |member: &Member| member.role == MemberRole::Follower && self.is_available(member.id);
        let successor = self.members().into_iter().find(is_successor);
        let Some(successor) = successor.filter(|_| self.is_leader()) else {
            return;
        };
        // The successor may be stopping too.
        let transfer = timeout(
            self.options.election_max,
            self.transfer_leadership(successor.id),
        );
        if !matches!(transfer.await, Ok(Ok(()))) {
            tracing::info!("no member has taken over the leadership");
        }
    }

    /// Replaces a leader whose disk hangs. Its heartbeats continue, so the others would never elect another. Never
    /// returns.
    pub(super) async fn step_down_when_stalled(&self) {
        let (mut stuck_at, mut checks) = (None, 0);
        loop {
            sleep(STALL_LIMIT / STALL_CHECKS).await;
            let now = self.first_unapplied_on_followers();
            checks = if now.is_some() && now == stuck_at {
                checks + 1
            } else {
                0
            };
            stuck_at = now;
            if checks >= STALL_CHECKS {
                tracing::warn!(
                    index = stuck_at,
                    "the leader cannot apply its log, and steps down: check its disks"
                );
                self.step_down().await;
                checks = 0;
            }
        }
    }

    /// Returns the index of the next entry to apply, if this member leads and enough followers have stored it.
    fn first_unapplied_on_followers(&self) -> Option<u64> {
        let next = self.adapter.position().next();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let has_entry = |id: &MemberId| {
            let stored = replication.get(id).copied().flatten();
            stored.is_some_and(|stored| stored.index() >= next)
        };
        let voters: Vec<_> = metrics.membership_config.voter_ids().collect();
        only_leader_is_missing(self.me, &voters, has_entry).then_some(next)
    }

    /// Waits until this member leads with a quorum and has applied its whole log, including the proposals that were
    /// abandoned in an earlier tenure. Fails if the group stops.
    pub fn next_tenure(self: &Arc<Self>) -> BoxFuture<'_, Result<Tenure>> {
        Box::pin(async move {
            let mut seen = self.watch_leadership();
            loop {
                let term = seen.borrow_and_update().term;
                // The first acknowledgements of a term arrive after its start, so ask for them.
                let confirmed = timeout(WAIT_LIMIT, self.read_log_id())
                    .await
                    .unwrap_or(Ok(None))?;
                if confirmed.is_none() || !self.can_serve(term) {
                    self.wait_for_change(&mut seen).await?;
                    continue;
                }
                // Every proposal of an earlier tenure is in the log after this, or will never be.
                drop(self.service.proposing.write().await);
                let tenure = self.begin_tenure(term);
                let last = self
                    .raft
                    .with_raft_state(|state| state.log_ids.last().copied())
                    .await
                    .map_err(fatal)?;
                tokio::select! {
                    biased;
                    () = tenure.ended() => {}
                    () = self.adapter.wait_applied(last.map_or(0, |id| id.index())) => return Ok(tenure),
                }
            }
        })
    }

    fn begin_tenure(self: &Arc<Self>, term: u64) -> Tenure {
        let (end, ended) = watch::channel(false);
        let group = self.clone();
        tokio::spawn(async move {
            let mut seen = group.watch_leadership();
            while !end.is_closed()
                && group.can_serve(term)
                && group.wait_for_change(&mut seen).await.is_ok()
            {}
            end.send_replace(true);
        });
        Tenure {
            group: self.clone(),
            term,
            ended,
            barriers: Barriers::default(),
        }
    }
}

impl Tenure {
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Completes when the tenure has ended.
    pub async fn ended(&self) {
        // A dropped sender means the end too.
        let _ = self.ended.clone().wait_for(|ended| *ended).await;
    }

    /// Like [`Group::propose`], but waits for as long as the tenure lasts. The command is applied before this member's
    /// next tenure begins, or never.
    pub fn propose(&self, data: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async move {
            let _proposing = self.group.service.proposing.read().await;
            tokio::select! {
                biased;
                () = self.ended() => Err(RaftError::LeaderChanged { leader: None }),
                reply = self.group.propose_without_timeout(data) => reply,
            }
        })
    }

    /// Like [`Group::read_barrier`], but fails unless this member still leads in this term.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<()>> {
        let barrier = async || {
            let index = self.read_index().await?;
            self.group.adapter.wait_applied(index).await;
            Ok(())
        };
        Box::pin(async move {
            timeout(WAIT_LIMIT, self.barriers.pass(barrier))
                .await
                .unwrap_or(Err(RaftError::Timeout(WAIT_LIMIT)))
        })
    }

    /// Confirms that this member leads in this term, and returns an index at or after every acknowledged command. Does
    /// not wait for entries to be applied.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            while !*self.ended.borrow() {
                match self.group.read_log_id().await? {
                    Some(read) if read.committed_leader_id().term == self.term => {
                        return Ok(read.index());
                    }
                    Some(_) => break,
                    // The quorum answers late, or the tenure is about to end.
                    None => sleep(self.group.options.heartbeat / 10).await,
                }
            }
            Err(RaftError::NotLeader {
                leader: self
                    .group
                    .leader()
                    .filter(|peer| peer.id != self.group.me.0),
            })
        })
    }
}

/// Whether the followers that have an entry form a quorum with the leader. Learners do not count.
fn only_leader_is_missing(
    leader: MemberId,
    voters: &[MemberId],
    has_entry: impl Fn(&MemberId) -> bool,
) -> bool {
    let followers = voters.iter().filter(|id| **id != leader && has_entry(id));
    followers.count() >= (voters.len() / 2).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member 1 leads the voters from 1 to `voters`.
    fn is_stalled(voters: u64, holders: &[u64]) -> bool {
        let voters: Vec<_> = (1..=voters).map(MemberId::from).collect();
        let has_entry = |id: &MemberId| holders.iter().any(|n| MemberId::from(*n) == *id);
        only_leader_is_missing(1.into(), &voters, has_entry)
    }

    #[test]
    fn a_leader_without_a_quorum_for_an_entry_is_not_stalled() {
        assert!(is_stalled(3, &[2]));
        assert!(!is_stalled(3, &[1, 4]), "member 4 is a learner");
        assert!(!is_stalled(5, &[1, 2]));
        assert!(is_stalled(5, &[2, 3]));
        assert!(!is_stalled(1, &[1]));
    }
}
