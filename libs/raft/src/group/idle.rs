//! Makes the heartbeats of an idle group rarer (docs/design/architecture.md).
//!
//! openraft's heartbeat timer is off meanwhile. The leader sends one at each tick of its process, for all of its groups
//! at once. Leases and election timeouts count from the last heartbeat, as always.
//!
//! Suppose that A leads B and C, and C stops. Two ticks later A misses an answer, and returns to the usual interval. B
//! learns that from the next heartbeat. So on any member, an idle group proves that all members have just been running.

use std::sync::{Arc, Weak};

use openraft::Instant as _;
use ozone_common::clock::{TICK, tick};
use ozone_common::supervisor;

use super::Group;
use crate::types::MemberId;

/// Pacing: the ticks without a new entry or a late answer after which a group is idle.
const QUIET_TICKS: u32 = 4;

/// Paces the heartbeats of `group` whenever this member leads it.
pub(super) fn start(group: &Arc<Group>) {
    // Reads must not wait for a heartbeat, even if one is lost.
    if group.options.heartbeat >= TICK || group.options.read_lease() <= TICK * 2 {
        return;
    }
    let (weak, mut leadership) = (Arc::downgrade(group), group.watch_leadership());
    let task = supervisor::spawn("raft-idle", async move {
        while leadership.wait_for(|now| now.is_leader).await.is_ok() {
            if pace(&weak).await.is_none() {
                return;
            }
        }
    });
    group.tasks.lock().push(task.abort_handle());
}

/// Runs until this member no longer leads. Returns `None` if the group has stopped.
async fn pace(group: &Weak<Group>) -> Option<()> {
    let (mut log_end, mut quiet_ticks) = (None, 0_u32);
    loop {
        tick(TICK).await;
        let group = group.upgrade()?;
        let (leads, last, stored) = (group.is_leader(), group.log.last(), group.membership());
        let others = || {
            stored
                .nodes()
                .map(|(id, _)| *id)
                .filter(|id| *id != group.me)
        };
        let is_quiet = leads && last == log_end && others().all(|id| group.answers_promptly(id));
        log_end = last;
        quiet_ticks = if is_quiet {
            quiet_ticks.saturating_add(1)
        } else {
            0
        };
        let is_idle = quiet_ticks >= QUIET_TICKS;
        if group.timing.set_idle(is_idle) != is_idle {
            group.raft.runtime_config().heartbeat(!is_idle);
        }
        if !leads {
            return Some(());
        }
        if is_idle && others().next().is_some() {
            group.raft.trigger().heartbeat().await.ok()?;
        }
    }
}

impl Group {
    /// Returns whether the log has not grown for a second, and all members answer the leader promptly. It is a hint for
    /// the pace of checks, and may be some ticks old.
    pub fn is_idle(&self) -> bool {
        match self.is_leader() {
            true => !self.timing.idle_pause().is_zero(),
            false => self.timing.follows_idle_leader(),
        }
    }

    fn answers_promptly(&self, id: MemberId) -> bool {
        let limit = self.timing.idle_silence();
        self.last_answer(id).is_some_and(|at| at.elapsed() < limit) && self.timing.is_near(id.0)
    }
}
