//! Transfers leadership away from a member with a stalled disk.
//!
//! A quorum can commit without the leader's disk, but the leader responds only after it has applied the commit. Its
//! Raft heartbeats need no disk, so the followers would never start an election.

use std::time::Duration;

use ozone_raft::Peer;

use super::Pipeline;
use super::commit::not_leader;
use crate::error::{OpError, OpResult};
use crate::node::Node;

/// How long a commit waits for the disks of the leader.
const SLOW_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between transfers after slow commits. Prevents leadership from circulating when all members are slow.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(30);
/// Minimum time between transfers for a member that was re-elected while its data disk is stalled.
const STALLED_TRANSFER_COOLDOWN: Duration = Duration::from_secs(2);
/// Interval between checks for a successor.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The latest leadership transfer by this member.
#[derive(Debug, Clone)]
pub(super) struct LeaderTransfer {
    /// Monotonic time.
    at: Duration,
    /// The term in which this member led.
    term: u64,
    to: Peer,
}

impl Pipeline {
    /// Runs the leader's `work` on a container. If writes to its disk stall, transfers leadership and redirects the
    /// client. An entry that was already proposed may still take effect.
    pub(super) async fn transfer_if_stalled<T>(
        &self,
        node: &Node,
        container: i64,
        work: impl Future<Output = OpResult<T>>,
    ) -> OpResult<T> {
        if let Some(successor) = self.successor() {
            return Err(not_leader(Some(successor)));
        }
        let replaced = async {
            node.wait_write_stall(container).await;
            self.transfer_leadership(node, STALLED_TRANSFER_COOLDOWN)
                .await
        };
        tokio::select! {
            biased;
            leader = replaced => Err(not_leader(Some(leader))),
            done = work => done,
        }
    }

    /// Runs `work` on the log or the databases, which no watchdog covers. Transfers leadership if the work is too slow.
    pub(super) async fn transfer_if_slow<T>(
        &self,
        node: &Node,
        work: impl Future<Output = OpResult<T>>,
    ) -> OpResult<T> {
        let replaced = async {
            node.clock.sleep(SLOW_COMMIT_TIMEOUT).await;
            self.transfer_leadership(node, TRANSFER_COOLDOWN).await
        };
        tokio::select! {
            biased;
            done = work => done,
            leader = replaced => Err(not_leader(Some(leader))),
        }
    }

    /// Transfers leadership after an `error` of this member's disks. Returns the redirect, or else the error.
    pub(super) fn transfer_after(&self, node: &Node, error: OpError) -> OpError {
        self.begin_transfer(node, STALLED_TRANSFER_COOLDOWN);
        self.successor()
            .map_or(error, |successor| not_leader(Some(successor)))
    }

    /// Transfers leadership and returns the successor. Waits for as long as there is none.
    async fn transfer_leadership(&self, node: &Node, cooldown: Duration) -> Peer {
        loop {
            if let Some(successor) = self.successor() {
                return successor;
            }
            self.begin_transfer(node, cooldown);
            node.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the member that has taken over or is about to. A member with a stalled log cannot persist a new term and
    /// appears to lead forever, but it accepts no proposals in a term that it has transferred.
    fn successor(&self) -> Option<Peer> {
        let now = self.group.watch_leadership().borrow().clone();
        if !now.is_leader {
            return now.leader;
        }
        let last = self.last_transfer.lock();
        let current = last.as_ref().filter(|last| last.term == now.term);
        current.map(|last| last.to.clone())
    }

    /// Starts a leadership transfer, unless the previous transfer was less than `cooldown` ago.
    fn begin_transfer(&self, node: &Node, cooldown: Duration) {
        let (at, now) = (
            node.clock.monotonic(),
            self.group.watch_leadership().borrow().clone(),
        );
        let mut last = self.last_transfer.lock();
        if !now.is_leader || last.as_ref().is_some_and(|last| at < last.at + cooldown) {
            return;
        }
        let others = self.members.iter().filter(|m| m.uuid != node.uuid);
        let was_tried = |id| last.as_ref().is_some_and(|last| last.to.id == id);
        let Some(member) =
            others.min_by_key(|m| (node.peers.is_member_excluded(&m.details), was_tried(m.uuid)))
        else {
            return;
        };
        *last = Some(LeaderTransfer {
            at,
            term: now.term,
            to: member.peer(),
        });
        let (group, pipeline, to) = (self.group.clone(), self.id, member.uuid);
        tracing::warn!(%pipeline, %to, "a disk is stalled or unusable, transferring leadership");
        tokio::spawn(async move {
            if let Err(error) = group.transfer_leadership(to).await {
                tracing::debug!(%pipeline, %error, "leadership transfer was not confirmed");
            }
        });
    }
}
