//! Suspends openraft's timer while it can have no effect. It wakes each member five times in a heartbeat interval, and
//! only starts elections and heartbeats.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, ServerState};
use tokio::time::timeout;

use super::{Group, Raft};

/// Whether a member needs ticks, and for how long that holds unless its role or the membership changes.
#[derive(Debug, PartialEq, Eq)]
enum Ticks {
    On(Duration),
    Off(Duration),
}

impl Ticks {
    /// `silence` is the time since the member has last voted or heard from a leader.
    fn needed(
        role: ServerState,
        is_alone: bool,
        silence: Duration,
        election_min: Duration,
    ) -> Self {
        match role {
            ServerState::Leader if is_alone => Self::Off(Duration::MAX),
            ServerState::Leader => Self::On(Duration::MAX),
            // The leader's lease does not count, because a transfer of leadership cancels it.
            ServerState::Follower if !is_alone && silence < election_min => {
                Self::Off(election_min.saturating_sub(silence))
            }
            _ => Self::On(election_min),
        }
    }
}

/// Controls the timer of `group` until the group closes.
pub(super) fn start(group: &Arc<Group>) {
    let (weak, election_min) = (Arc::downgrade(group), group.options.election_min);
    let mut metrics = group.raft.server_metrics();
    let task = tokio::spawn(async move {
        while let Some(raft) = weak.upgrade().map(|group| group.raft.clone()) {
            let (role, is_alone) = {
                let seen = metrics.borrow_watched();
                (seen.state, seen.membership_config.nodes().count() == 1)
            };
            let ticks = Ticks::needed(role, is_alone, silence(&raft).await, election_min);
            raft.runtime_config().tick(matches!(ticks, Ticks::On(_)));
            drop(raft);
            let (Ticks::On(period) | Ticks::Off(period)) = ticks;
            if let Ok(Err(_)) = timeout(period, metrics.changed()).await {
                return;
            }
        }
    });
    group.tasks.lock().push(task.abort_handle());
}

async fn silence(raft: &Raft) -> Duration {
    let contact = raft.with_raft_state(|state| state.vote_last_modified());
    let contact = contact.await.ok().flatten();
    contact.map_or(Duration::MAX, |at| at.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_stop_only_while_neither_an_election_nor_a_heartbeat_can_be_due() {
        use ServerState::{Candidate, Follower, Leader};
        let ms = Duration::from_millis;
        for (role, is_alone, silence, expected) in [
            (Leader, true, 0, Ticks::Off(Duration::MAX)),
            (Leader, false, 0, Ticks::On(Duration::MAX)),
            (Follower, false, 80, Ticks::Off(ms(220))),
            (Follower, false, 300, Ticks::On(ms(300))),
            (Follower, true, 0, Ticks::On(ms(300))),
            (Candidate, false, 0, Ticks::On(ms(300))),
        ] {
            assert_eq!(
                Ticks::needed(role, is_alone, ms(silence), ms(300)),
                expected
            );
        }
    }
}
