//! Starts and stops the replication manager and the balancer, so that the next leader follows the same decision.

use ozone_proto::scm::BalancerRun;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{ROW_VERSION, ServicesRow};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SetReplicationManager {
    #[prost(bool, tag = "1")]
    pub(crate) stopped: bool,
}

impl Op for SetReplicationManager {
    fn name(&self) -> &'static str {
        "SetReplicationManager"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.push(Change::Services(ServicesRow {
            version: ROW_VERSION,
            replication_stopped: self.stopped,
            ..view.model.services().clone()
        }));
        Ok(Outcome::Done)
    }
}

/// Starts a run of the balancer, records its progress or ends it.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SetBalancer {
    #[prost(message, optional, tag = "1")]
    pub(crate) run: Option<BalancerRun>,
    /// The start time of the run that must be in progress. `None` if none may be.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) expected: Option<u64>,
}

impl Op for SetBalancer {
    fn name(&self) -> &'static str {
        "SetBalancer"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let running = view.model.services().running_balancer();
        let state = match running.map(|run| run.started_ms) {
            started if started == self.expected => return Ok(()),
            Some(_) => "already running: stop it first",
            None => "not running",
        };
        Err(Refusal::bad_state("the container", "balancer", state))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.push(Change::Services(ServicesRow {
            version: ROW_VERSION,
            balancer: self.run.clone(),
            ..view.model.services().clone()
        }));
        Ok(Outcome::Done)
    }
}
