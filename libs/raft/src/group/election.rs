//! The election timer. It replaces that of openraft, whose timeouts are fixed at the start.
//!
//! The timer only asks for a pre-vote. openraft refuses that, and the vote, while the lease of a leader may be valid.

use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use ozone_common::clock::{TICK, until_tick};
use ozone_common::rng::{OsRng, Rng};
use ozone_common::supervisor;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{Group, fatal};
use crate::Result;

/// Pacing of the first attempts of the preferred leader, whose voters may still be starting.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(50);

/// Starts the timer of `group`. The founder and the previous leader are `preferred`: they campaign at once.
pub(super) fn start(group: &Arc<Group>, preferred: bool) {
    let timer = Timer {
        preferred_until: preferred
            .then(|| Instant::now() + group.options.min_election_timeout() * 2),
        term: 0,
        elections: 0,
        jitter: jitter(),
        has_warned: false,
    };
    let task = supervisor::spawn("raft-elections", timer.run(Arc::downgrade(group)));
    group.tasks.lock().push(task.abort_handle());
}

/// Returns a random number from 0 to 1.
fn jitter() -> f64 {
    OsRng.below(1000) as f64 / 1000.0
}

struct Timer {
    preferred_until: Option<Instant>,
    term: u64,
    /// The terms that have begun since the last leader. A failed pre-vote begins none, so a member that has waited
    /// long for a majority is as quick as ever.
    elections: u32,
    jitter: f64,
    /// Whether the log has reported the present period of long round trips.
    has_warned: bool,
}

impl Timer {
    async fn run(mut self, group: Weak<Group>) {
        while let Some(group) = group.upgrade() {
            self.warn_of_round_trips(&group);
            let Ok(pause) = self.check(&group).await else {
                return;
            };
            let (due, heartbeat) = (Instant::now() + pause, group.options.heartbeat);
            drop(group);
            sleep(pause).await;
            // This process did not run, so the leader's requests may be waiting in its sockets.
            if due.elapsed() > heartbeat {
                sleep(due.elapsed().min(heartbeat * 5)).await;
            }
        }
    }

    fn warn_of_round_trips(&mut self, group: &Group) {
        let excessive = group.timing.excessive_round_trip();
        if let Some(time) = excessive.filter(|_| !self.has_warned) {
            let (ms, key) = (time.as_millis(), group.options.election_timeout_key);
            tracing::warn!(
                group = %group.id,
                "a round trip to the quorum takes {ms} ms, so writes may stop: raise {key} to {}ms",
                ms * 3
            );
        }
        self.has_warned = excessive.is_some();
    }

    /// Returns whether the leader of the last check still leads, and no election can be due before the next tick. Does not
    /// wake openraft.
    fn is_settled(&self, group: &Group) -> bool {
        let (vote, contact) = {
            let metrics = group.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.last_leader_contact)
        };
        let is_known = vote.committed && vote.leader_id.term == self.term && self.elections == 0;
        if !is_known || group.raft.runtime_config().is_elect_enabled() {
            return false;
        }
        match vote.leader_id.voted_for == group.me {
            true => group.has_quorum(),
            false => {
                contact.is_some_and(|at| at.elapsed() + TICK < group.options.min_election_timeout())
            }
        }
    }

    /// Campaigns if that is due, and returns the time until the next check. Fails if the group has stopped.
    async fn check(&mut self, group: &Group) -> Result<Duration> {
        if self.is_settled(group) {
            return Ok(until_tick(TICK));
        }
        let (raft, timing, interval) = (&group.raft, &group.timing, group.options.lease / 2);
        raft.runtime_config().elect(false);
        // openraft answers only after it has stored a pending vote.
        let state = raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified()));
        let (vote, renewed) = state.await.map_err(fatal)?;
        if self.term != vote.leader_id.term {
            (self.term, self.jitter) = (vote.leader_id.term, jitter());
            self.elections = self.elections.saturating_add(1);
        }
        if vote.committed {
            (self.elections, self.preferred_until) = (0, None);
        }
        if vote.committed && vote.leader_id.voted_for == group.me {
            // A transfer stops the heartbeats. If it fails, only openraft's own timer makes a leader campaign again.
            raft.runtime_config().elect(!group.has_quorum());
            return Ok(interval);
        }
        let is_preferred = vote.leader_id.voted_for == group.me
            && self
                .preferred_until
                .is_some_and(|until| Instant::now() < until);
        // Two candidates that begin within a round trip split the vote.
        let spread = interval.max(timing.network_delay() * 2);
        let (timeout, pause) = if is_preferred {
            (
                CAMPAIGN_INTERVAL + timing.election_time(),
                CAMPAIGN_INTERVAL,
            )
        } else if vote.committed {
            (
                timing.election_timeout() + spread.mul_f64(self.jitter),
                interval,
            )
        } else {
            let timeout = timing.vote_timeout(self.elections.saturating_sub(1));
            (
                timeout + spread.max(timeout / 2).mul_f64(self.jitter),
                interval,
            )
        };
        let left = renewed.map_or(Duration::ZERO, |at| timeout.saturating_sub(at.elapsed()));
        if !left.is_zero() {
            return Ok(left.min(interval));
        }
        if !group.defers_candidacy() {
            raft.trigger().elect(true).await.map_err(fatal)?;
        }
        Ok(pause.mul_f64(1.0 + jitter()))
    }
}

impl Group {
    /// Refuses a pre-vote while this member leads with a quorum, so that one follower on a slow link cannot depose it.
    pub(crate) fn check_may_be_replaced(&self) -> Result<(), Status> {
        match self.has_quorum() {
            true => Err(Status::unavailable("this member leads with a quorum")),
            false => Ok(()),
        }
    }
}
