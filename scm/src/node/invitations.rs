//! Lets datanodes register a few at a time after a restart of SCM. All their full reports together would take
//! gigabytes of memory, and most of them would time out.

use std::collections::HashMap;
use std::time::Duration;

use ozone_common::ids::DatanodeId;

use crate::lock::Mutex;

const CONCURRENT: usize = 8;
/// After this time, a datanode that has not registered gives way to another. It exceeds the timeout of a
/// registration, or a busy SCM would invite ever more.
const VALIDITY: Duration = Duration::from_secs(30);
/// Deadline: for this long after its start, or after the last wait for an invitation, SCM expects further datanodes.
const REREGISTRATION_PERIOD: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct Invitations {
    /// The monotonic time of each open invitation.
    open: Mutex<HashMap<DatanodeId, Duration>>,
    last_deferral: Mutex<Option<Duration>>,
}

impl Invitations {
    /// Returns whether the datanode may register now.
    pub(crate) fn invite(&self, node: DatanodeId, now: Duration) -> bool {
        let mut open = self.open.lock();
        open.retain(|_, since| now < *since + VALIDITY);
        if open.len() < CONCURRENT {
            open.entry(node).or_insert(now);
        }
        let is_invited = open.contains_key(&node);
        drop(open);
        if !is_invited {
            *self.last_deferral.lock() = Some(now);
        }
        is_invited
    }

    /// Whether live datanodes may not have registered yet with an SCM that has run for `uptime`.
    pub(crate) fn expects_more(&self, uptime: Duration, now: Duration) -> bool {
        let deferred = *self.last_deferral.lock();
        uptime < REREGISTRATION_PERIOD
            || deferred.is_some_and(|at| now < at + REREGISTRATION_PERIOD)
    }

    pub(crate) fn end(&self, node: DatanodeId) {
        self.open.lock().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node_id;

    #[test]
    fn a_datanode_that_had_to_wait_is_expected_for_a_while() {
        let (invitations, now) = (Invitations::default(), Duration::from_secs(60));
        assert!((1..=CONCURRENT as u128).all(|n| invitations.invite(node_id(n), now)));
        assert!(invitations.expects_more(Duration::ZERO, now));
        assert!(!invitations.expects_more(now, now));
        assert!(!invitations.invite(node_id(99), now));
        invitations.end(node_id(1));
        assert!(invitations.invite(node_id(99), now));
        assert!(invitations.expects_more(now, now));
        assert!(!invitations.expects_more(now, now + REREGISTRATION_PERIOD));
    }
}
