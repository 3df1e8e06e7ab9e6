//! Moves the leadership away from an impaired member. Its heartbeats continue, so the others would never elect another.
//!
//! A leader yields only to a member in a strictly better [`Condition`], so equally impaired members keep their leader.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse};
use ozone_common::clock::tick;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{Group, MemberRole};
use crate::types::{MemberId, Types};
use crate::wire::{Condition, ConditionReply};
use crate::{Peer, RaftError, Result};

/// Deadline on fast hardware: a leader that applies nothing for so long, although a follower has newer entries, steps down.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// Number of checks within that time. Counting them ignores pauses of the whole process.
const STALL_CHECKS: u32 = 4;

fn describe(condition: Condition) -> &'static str {
    match condition {
        Condition::Healthy => "is healthy",
        Condition::DiskFull => "has a full disk",
        Condition::Corrupt => "has a corrupt database",
        Condition::Stalled => "cannot apply its log",
        Condition::Unusable => "needs a new copy of the database",
    }
}

impl Group {
    /// Returns the condition of this member's state and free space.
    fn storage_condition(&self) -> Condition {
        if self.is_unusable() {
            Condition::Unusable
        } else if self.is_damaged() {
            Condition::Corrupt
        } else if self.space.is_impaired() {
            Condition::DiskFull
        } else {
            Condition::Healthy
        }
    }

    /// Answers `GetCondition`.
    pub(crate) fn condition(&self) -> Condition {
        let since = *self.service.stalled_since.lock();
        self.condition_with(since.is_some_and(|since| since.elapsed() >= self.stretch(STALL_LIMIT)))
    }

    fn condition_with(&self, is_stalled: bool) -> Condition {
        let progress = if is_stalled {
            Condition::Stalled
        } else {
            Condition::Healthy
        };
        self.storage_condition().max(progress)
    }

    /// Returns `None` if the member does not answer.
    pub(super) async fn condition_of(&self, member: &Peer) -> Option<Condition> {
        Condition::try_from(self.ask_condition(member).await?.condition).ok()
    }

    pub(super) async fn ask_condition(&self, member: &Peer) -> Option<ConditionReply> {
        let mut client = self.connections.client(member).ok()?;
        let call = client.get_condition(self.request_to(member.id));
        let reply = timeout(self.stretch(self.options.lease * 2), call)
            .await
            .ok()?;
        Some(reply.ok()?.into_inner())
    }

    /// Returns the available follower in the best condition, if that is better than `limit`.
    async fn successor(&self, limit: Condition) -> Option<Uuid> {
        let mut replies = FuturesUnordered::new();
        for member in self.members() {
            if member.role == MemberRole::Follower
                && member.id != self.me.0
                && self.is_available(member.id)
            {
                replies.push(async move { (self.condition_of(&member.peer()).await, member.id) });
            }
        }
        let (mut best, mut chosen) = (limit, None);
        while best != Condition::Healthy
            && let Some((condition, id)) = replies.next().await
        {
            if let Some(better) = condition.filter(|condition| *condition < best) {
                (best, chosen) = (better, Some(id));
            }
        }
        chosen
    }

    /// Refuses a transfer that the new leader would undo.
    pub(super) async fn check_successor(&self, id: Uuid) -> Result<()> {
        let member = self.members().into_iter().find(|member| member.id == id);
        if let Some(member) = member.filter(|_| self.service.is_maintained())
            && let Some(condition) = self.condition_of(&member.peer()).await
            && condition > self.condition()
        {
            let (name, fault) = (member.info.name, describe(condition));
            return Err(RaftError::Members(format!(
                "{name} {fault}: choose another member"
            )));
        }
        Ok(())
    }

    /// Returns whether this member's database or disk is impaired, and another member leads or is about to. A request
    /// that has failed here should then be repeated there.
    pub async fn should_fail_over(&self) -> bool {
        let own = self.storage_condition();
        own != Condition::Healthy && (self.successor(own).await.is_some() || !self.has_quorum())
    }

    /// Hands the leadership to an available voter, if this member leads. Before a shutdown, it saves clients the wait
    /// for an election.
    pub async fn step_down(&self) {
        if self.is_leader()
            && let Some(successor) = self.successor(Condition::Unusable).await
        {
            self.hand_over(successor).await;
        }
    }

    async fn hand_over(&self, successor: Uuid) {
        // The successor may be stopping too.
        let limit = self.options.lease + self.timing.election_time();
        let transfer = timeout(limit, self.transfer_to(successor));
        if !matches!(transfer.await, Ok(Ok(()))) {
            tracing::info!("no member has taken over the leadership");
        }
    }

    /// Keeps this member from leading while another is in a better condition. Never returns.
    pub(super) async fn step_down_when_impaired(&self) {
        let (mut stuck_at, mut checks) = (None, 0);
        loop {
            match stuck_at {
                None => tick(STALL_LIMIT / STALL_CHECKS).await,
                Some(_) => sleep(self.stretch(STALL_LIMIT) / STALL_CHECKS).await,
            }
            let now = self.first_unapplied_on_followers();
            checks = if now.is_some() && now == stuck_at {
                checks + 1
            } else {
                0
            };
            stuck_at = now;
            let own = self.condition_with(checks >= STALL_CHECKS);
            // The followers of a stalled leader may look stalled too, because they wait for its commits.
            let limit = if own == Condition::Stalled {
                Condition::Unusable
            } else {
                own
            };
            if own != Condition::Healthy
                && self.is_leader()
                && let Some(successor) = self.successor(limit).await
            {
                tracing::warn!(
                    "the leader {}, and steps down: check its disks",
                    describe(own)
                );
                self.hand_over(successor).await;
                checks = 0;
            }
        }
    }

    /// An impaired member stands for election only after the others have had their chance. It must stand eventually,
    /// because it may have the only complete log.
    pub(super) fn defers_candidacy(&self) -> bool {
        self.storage_condition() != Condition::Healthy && self.has_recent_contact()
    }

    /// Answers `TransferLeader`. openraft waits only briefly for the successor to store the log of the leader.
    pub(crate) async fn on_transfer(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> Result<TransferLeaderResponse<Types>, Fatal<Types>> {
        let deadline = Instant::now() + self.timing.election_timeout();
        loop {
            match self.raft.handle_transfer_leader(request.clone()).await? {
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => {}
                reply => return Ok(reply),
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
