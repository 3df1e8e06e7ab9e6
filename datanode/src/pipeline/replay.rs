//! Tracks log replay after startup.
//!
//! Until replay completes, a container may be missing acknowledged commits that exist only in the log. Replay needs a
//! leader to establish the commit index.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_raft::RaftError;
use tokio_util::sync::CancellationToken;

use super::{Pipeline, Pipelines};
use crate::container::Container;
use crate::error::{OpError, OpResult};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Pipelines {
    /// Waits until [`Self::check_replayed`] succeeds, or until the monotonic time `until`.
    pub(crate) async fn await_replayed(
        &self,
        until: Duration,
        container: Option<&Container>,
    ) -> OpResult<()> {
        loop {
            match self.check_replayed(container) {
                Err(_) if self.clock.monotonic() < until => self.clock.sleep(POLL_INTERVAL).await,
                known => return known,
            }
        }
    }

    /// Fails while replay may still apply commits to the container. An absent container (`None`) may appear in any log.
    pub(crate) fn check_replayed(&self, container: Option<&Container>) -> OpResult<()> {
        let id = container.map(Container::pipeline_id);
        let replaying = self.open.iter().find(|entry| {
            let affected = id.as_ref().is_none_or(|id| entry.key().to_string() == *id);
            affected && !entry.value().machine.is_replayed()
        });
        match replaying {
            Some(pipeline) => Err(not_replayed(&pipeline.key().to_string())),
            None => Ok(()),
        }
    }

    /// Fails while the only copy of the container's log is unreadable. The container must stay open, so that the log
    /// can be applied after the operator has repaired it.
    pub(crate) fn check_no_unreadable_log(&self, container: &Container) -> OpResult<()> {
        let id = container.pipeline_id();
        let mut failed = self.failed.iter();
        match failed.any(|entry| entry.key().to_string() == id && entry.value().is_only_copy) {
            true => Err(not_replayed(&id)),
            false => Ok(()),
        }
    }
}

pub(super) fn not_replayed(pipeline: &str) -> OpError {
    let text = format!("the log of pipeline {pipeline} has not been replayed yet");
    OpError::new(Code::LogNotReplayed, text)
}

/// Spawns a task that records when replay completes.
pub(super) fn track(pipeline: &Pipeline, shutdown: CancellationToken) {
    if pipeline.machine.is_replayed() {
        return;
    }
    let (group, machine) = (Arc::downgrade(&pipeline.group), pipeline.machine.clone());
    supervisor::spawn("pipeline replay", async move {
        while let Some(group) = group.upgrade() {
            let barrier = tokio::select! {
                () = shutdown.cancelled() => return,
                barrier = group.read_barrier() => barrier,
            };
            match barrier {
                Ok(()) => return machine.mark_replayed(),
                // The members that left have all acknowledged commits, because they replayed or fully applied their
                // logs. This log may end with uncommitted entries. SCM replaces the local replicas if they are behind.
                Err(RaftError::Timeout(_)) if group.all_peers_have_left().await => {
                    return machine.mark_replayed_elsewhere();
                }
                Err(RaftError::Timeout(_)) => {}
                Err(_) => return,
            }
        }
    });
}
