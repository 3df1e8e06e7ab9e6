//! The members of a group, and the leader's changes to them.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use uuid::Uuid;

use super::Group;
use crate::types::{MemberId, StoredMembership, position};
use crate::{LogPosition, MemberInfo, Peer, RaftError, Result};

type RaftInstant = openraft::alias::InstantOf<crate::types::Types>;

/// A member that lacks at most this many entries counts as caught up.
const CAUGHT_UP_ENTRIES: u64 = 5_000;

/// A member of a group, according to this member's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: Uuid,
    pub info: MemberInfo,
    pub role: MemberRole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    Leader,
    Follower,
    /// Receives the state and the log, but does not vote yet.
    Learner,
}

impl MemberRole {
    /// Returns the role as Ozone prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "LEADER",
            Self::Follower => "FOLLOWER",
            Self::Learner => "LISTENER",
        }
    }
}

impl Member {
    pub(super) fn peer(&self) -> Peer {
        Peer {
            id: self.id,
            address: self.info.address.clone(),
        }
    }
}

/// Whether a server described by `new` takes the place of the member described by `old`.
fn replaces(new: &MemberInfo, old: &MemberInfo) -> bool {
    new.address == old.address || (!new.name.is_empty() && new.name == old.name)
}

/// Whether the vote of `id` can replace another. During a joint consensus, the old voters still need their own majority.
fn has_joined(configs: &[BTreeSet<MemberId>], id: MemberId) -> bool {
    configs.first().is_some_and(|old| old.contains(&id))
}

impl Group {
    /// Returns whether this member has finished joining, so that another one may be stopped.
    pub fn has_joined(&self) -> bool {
        has_joined(self.membership().membership().get_joint_config(), self.me)
    }

    pub(super) fn membership(&self) -> std::sync::Arc<StoredMembership> {
        self.raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone()
    }

    /// Returns the position of the entry that has set the [members](Self::members).
    pub fn membership_position(&self) -> Option<LogPosition> {
        self.membership().log_id().as_ref().map(position)
    }

    /// Returns the voters and learners, sorted by name.
    ///
    /// A server describes itself as it is configured. It serves before the log records that: an OM that has moved from
    /// loopback to a public address would otherwise send a joining host to 127.0.0.1.
    pub fn members(&self) -> Vec<Member> {
        let (stored, leader) = (self.membership(), self.leader().map(|peer| peer.id));
        let member = |(id, info): (&MemberId, &MemberInfo)| Member {
            id: id.0,
            info: match self.service.config().filter(|_| *id == self.me) {
                Some(config) => MemberInfo {
                    layout_version: info.layout_version,
                    ..config.own.clone()
                },
                None => info.clone(),
            },
            role: if leader == Some(id.0) {
                MemberRole::Leader
            } else if has_joined(stored.membership().get_joint_config(), *id) {
                MemberRole::Follower
            } else {
                MemberRole::Learner
            },
        };
        let mut members: Vec<_> = stored.nodes().map(member).collect();
        members.sort_by(|a, b| a.info.name.cmp(&b.info.name));
        members
    }

    /// Returns when this leader sent the last request that a member has answered.
    pub(super) fn last_answer(&self, id: MemberId) -> Option<RaftInstant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Some(*(*metrics.heartbeat.as_ref()?.get(&id)?)?)
    }

    /// Returns whether a member has recently answered this leader.
    pub(super) fn is_running(&self, id: MemberId) -> bool {
        id == self.me
            || self
                .last_answer(id)
                .is_some_and(|at| at.elapsed() < self.stretch(self.options.lease * 2))
    }

    /// Returns whether a member has recently answered this leader, and has nearly the whole log.
    pub fn is_available(&self, id: Uuid) -> bool {
        let (id, metrics) = (MemberId(id), self.raft.metrics());
        let is_caught_up = {
            let metrics = metrics.borrow_watched();
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
            matched.is_some_and(|at| Some(at.index() + CAUGHT_UP_ENTRIES) >= metrics.last_log_index)
        };
        id == self.me || (is_caught_up && self.is_running(id))
    }

    /// Removes a member. Refuses to remove the leader, or to leave voters without an available quorum. Must be called
    /// on the leader.
    pub fn remove_member(&self, id: Uuid) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let _changing = self.service.changing_members.lock().await;
            if !self.is_leader() {
                return Err(RaftError::NotLeader {
                    leader: self.leader(),
                });
            }
            if id == self.me.0 {
                return Err(RaftError::Members(
                    "the leader cannot be removed: transfer the leadership first".into(),
                ));
            }
            let mut voters: BTreeSet<_> = self.membership().voter_ids().collect();
            match voters.remove(&MemberId(id)) {
                true => self.set_voters(voters).await,
                // It would ask to join again.
                false if self.is_running(MemberId(id)) => Err(RaftError::Members(format!(
                    "{id} is joining: stop it first"
                ))),
                false => {
                    self.change(ChangeMembers::RemoveNodes([MemberId(id)].into()))
                        .await
                }
            }
        })
    }

    /// Takes the next step towards a membership in which the server `id` is a voter described by `info`. A member with
    /// its name or address is its predecessor, which lost its disk, and leaves when the new one can vote.
    pub(super) async fn admit(&self, id: MemberId, info: MemberInfo) -> Result<()> {
        let layout = self.common_layout();
        if info.layout_version < layout {
            return Err(RaftError::Members(format!(
                "{} at {} supports layout {}, but the service has {layout}: upgrade it",
                info.name, info.address, info.layout_version
            )));
        }
        let (stored, info) = (self.membership(), self.at_common_layout(&info));
        let old = stored
            .nodes()
            .filter(|(other, old)| **other != id && replaces(&info, old));
        let old: BTreeSet<_> = old.map(|(other, _)| *other).collect();
        let voters: BTreeSet<_> = stored.voter_ids().collect();
        let old_learners = &old - &voters;
        if old.iter().any(|id| self.is_running(*id)) {
            let message = format!(
                "{} at {} has the name or address of a running member: correct its node id",
                info.name, info.address
            );
            return Err(RaftError::Members(message));
        }
        if stored.get_node(&id) != Some(&info) {
            // A founder's first attempt may fail, because the initial membership is not committed yet.
            self.change(ChangeMembers::SetNodes([(id, info.clone())].into()))
                .await?;
            tracing::info!(%id, ?info, "recorded a member");
            return Ok(());
        }
        if !old_learners.is_empty() {
            return self.change(ChangeMembers::RemoveNodes(old_learners)).await;
        }
        if voters.contains(&id) || !self.is_available(id.0) {
            return Ok(());
        }
        tracing::info!(%id, name = info.name, "a learner has caught up and becomes a voter");
        self.set_voters((&voters - &old).into_iter().chain([id]).collect())
            .await
    }

    /// Completes a change of voters that an earlier leader has left in joint consensus.
    pub(super) async fn leave_joint_consensus(&self) -> Result<()> {
        match &self.membership().membership().get_joint_config()[..] {
            [_, target] => {
                self.change(ChangeMembers::ReplaceAllVoters(target.clone()))
                    .await
            }
            _ => Ok(()),
        }
    }

    async fn set_voters(&self, voters: BTreeSet<MemberId>) -> Result<()> {
        // A member may have died just now, so only answers to later heartbeats count.
        let (began, deadline) = (
            RaftInstant::now(),
            tokio::time::Instant::now() + self.stretch(self.options.lease * 2),
        );
        let is_ready = |id: &&MemberId| {
            self.is_available(id.0) && (**id == self.me || self.last_answer(**id) > Some(began))
        };
        let mut available = 0;
        while available * 2 <= voters.len() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(self.options.heartbeat / 2).await;
            available = voters.iter().filter(is_ready).count();
        }
        if available * 2 <= voters.len() {
            let message = format!(
                "only {available} of the {} voters would be available: start the others first",
                voters.len()
            );
            return Err(RaftError::Members(message));
        }
        self.change(ChangeMembers::ReplaceAllVoters(voters)).await
    }

    pub(super) async fn change(&self, change: ChangeMembers<MemberId, MemberInfo>) -> Result<()> {
        let limit = self.options.propose_timeout;
        match tokio::time::timeout(limit, self.raft.change_membership(change, false)).await {
            Ok(changed) => changed.map(drop).map_err(|error| self.write_error(error)),
            Err(_) => Err(RaftError::Timeout(limit)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_voter_has_joined_only_after_the_joint_consensus() {
        let voters = |count: u64| (1..=count).map(MemberId::from).collect();
        assert!(!has_joined(&[voters(2)], 3.into()));
        assert!(!has_joined(&[voters(2), voters(3)], 3.into()));
        assert!(has_joined(&[voters(2), voters(3)], 2.into()));
        assert!(has_joined(&[voters(3)], 3.into()));
    }
}
