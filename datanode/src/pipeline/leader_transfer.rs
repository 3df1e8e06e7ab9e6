//! Transfers leadership away from a member with a stalled disk.
//!
//! A quorum can commit without the leader's disk, but the leader responds only after it has applied the commit. Its
//! Raft heartbeats need no disk, so the followers would never start an election.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_raft::{Peer, RaftError};

use super::Pipeline;
use super::commit::{Committer, not_leader};
use crate::error::{OpError, OpResult};

/// Deadline: how long a commit waits for the disks of the leader, on fast hardware.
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
    /// Set if the transfer has not begun, because `to` was slow to answer.
    refused: Arc<AtomicBool>,
}

impl Committer {
    /// Runs the leader's `work` on a container. If writes to its disk stall, transfers leadership and redirects the
    /// client. An entry that was already proposed may still take effect.
    pub(super) async fn transfer_if_stalled<T>(
        &self,
        pipeline: &Pipeline,
        container: i64,
        work: impl Future<Output = OpResult<T>>,
    ) -> OpResult<T> {
        if let Some(successor) = pipeline.successor() {
            return Err(not_leader(Some(successor)));
        }
        let replaced = async {
            self.storage.wait_write_stall(container).await;
            self.transfer_leadership(pipeline, STALLED_TRANSFER_COOLDOWN)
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
        pipeline: &Pipeline,
        work: impl Future<Output = OpResult<T>>,
    ) -> OpResult<T> {
        let replaced = async {
            self.clock
                .sleep(pipeline.group.stretch(SLOW_COMMIT_TIMEOUT))
                .await;
            self.transfer_leadership(pipeline, TRANSFER_COOLDOWN).await
        };
        tokio::select! {
            biased;
            done = work => done,
            leader = replaced => Err(not_leader(Some(leader))),
        }
    }

    /// Transfers leadership after an `error` of this member's disks. Returns the redirect, or else the error.
    pub(super) fn transfer_after(&self, pipeline: &Pipeline, error: OpError) -> OpError {
        self.begin_transfer(pipeline, STALLED_TRANSFER_COOLDOWN);
        pipeline
            .successor()
            .map_or(error, |successor| not_leader(Some(successor)))
    }

    /// Transfers leadership and returns the successor. Waits for as long as there is none.
    async fn transfer_leadership(&self, pipeline: &Pipeline, cooldown: Duration) -> Peer {
        loop {
            if let Some(successor) = pipeline.successor() {
                return successor;
            }
            self.begin_transfer(pipeline, cooldown);
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts a leadership transfer, unless the previous transfer was less than `cooldown` ago.
    fn begin_transfer(&self, pipeline: &Pipeline, cooldown: Duration) {
        let (at, now) = (
            self.clock.monotonic(),
            pipeline.group.watch_leadership().borrow().clone(),
        );
        let mut last = pipeline.last_transfer.lock();
        if !now.is_leader || last.as_ref().is_some_and(|last| at < last.at + cooldown) {
            return;
        }
        let others = pipeline
            .members
            .iter()
            .filter(|m| m.uuid != self.storage.datanode());
        let was_tried = |id| last.as_ref().is_some_and(|last| last.to.id == id);
        let Some(member) =
            others.min_by_key(|m| (self.peers.is_member_excluded(&m.details), was_tried(m.uuid)))
        else {
            return;
        };
        let refused = Arc::new(AtomicBool::new(false));
        *last = Some(LeaderTransfer {
            refused: refused.clone(),
            at,
            term: now.term,
            to: member.peer(),
        });
        let (group, pipeline, to) = (pipeline.group.clone(), pipeline.id, member.uuid);
        tracing::warn!(%pipeline, %to, "a disk is stalled or unusable, transferring leadership");
        tokio::spawn(async move {
            if let Err(error) = group.transfer_leadership(to).await {
                refused.store(matches!(error, RaftError::Members(_)), Ordering::Release);
                tracing::debug!(%pipeline, %error, "leadership transfer was not confirmed");
            }
        });
    }
}

impl Pipeline {
    /// Returns the member that has taken over or is about to. A member with a stalled log cannot persist a new term and
    /// appears to lead forever, but it accepts no proposals in a term that it has transferred.
    fn successor(&self) -> Option<Peer> {
        let now = self.group.watch_leadership().borrow().clone();
        if !now.is_leader {
            return now.leader;
        }
        let last = self.last_transfer.lock();
        let current = last.as_ref().filter(|last| last.term == now.term)?;
        let stays = current.refused.load(Ordering::Acquire) && self.group.has_quorum();
        (!stays).then(|| current.to.clone())
    }
}
