//! The changes of leader that a member of a service has seen, for monitoring.

use std::collections::VecDeque;

use ozone_proto::monitor::LeaderChange;
use tokio::time::Instant;

use super::Leadership;

const KEPT: usize = 100;

#[derive(Default)]
pub(super) struct LeaderChanges {
    /// The last term with a known leader, and whether that was this member.
    last: Option<(u64, bool)>,
    /// The last term in which this member began a transfer.
    transferred: Option<u64>,
    changes: VecDeque<(Instant, LeaderChange)>,
}

impl LeaderChanges {
    /// A leader that is elected again counts too, because the service has paused. The first leader does not.
    pub(super) fn observe(&mut self, now: &Leadership) {
        if now.leader.is_none() {
            return;
        }
        match self.last {
            Some((term, led)) if term == now.term => {
                self.last = Some((term, led || now.is_leader));
                return;
            }
            Some((term, led)) => {
                let change = LeaderChange {
                    term: now.term,
                    age_ms: 0,
                    lost: led && self.transferred != Some(term),
                };
                self.changes.truncate(KEPT - 1);
                self.changes.push_front((Instant::now(), change));
            }
            None => {}
        }
        self.last = Some((now.term, now.is_leader));
    }

    pub(super) fn record_transfer(&mut self, term: u64) {
        self.transferred = Some(term);
    }

    pub(super) fn report(&self) -> Vec<LeaderChange> {
        let aged = |(at, change): &(Instant, LeaderChange)| LeaderChange {
            age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..*change
        };
        self.changes.iter().map(aged).collect()
    }
}
