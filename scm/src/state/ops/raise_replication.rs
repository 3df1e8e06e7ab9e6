//! Raises the number of replicas that a closed container should have. The replication manager then creates them.

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;
use ozone_proto::hdds::{LifeCycleState, ReplicationType};

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::state::model::{Change, QueueError, View};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RaiseReplication {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(int32, tag = "2")]
    pub(crate) factor: i32,
}

impl RaiseReplication {
    fn raised(&self, view: View<'_>) -> Result<Container, Refusal> {
        let wanted = Redundancy::from_config(ReplicationType::Ratis.into(), self.factor, None);
        let wanted = wanted.ok_or(Refusal::Malformed("replication factor"))?;
        let found = view.model.container(ContainerId(self.id));
        let container = found.ok_or_else(|| Refusal::not_found("container", self.id))?;
        // Until it has closed, the replication is the size of the quorum that decides its content.
        if container.state != LifeCycleState::Closed {
            let state = container.state.as_str_name();
            return Err(Refusal::bad_state("container", self.id, state));
        }
        Ok(Container {
            replication: container.replication.max(wanted),
            ..container.as_ref().clone()
        })
    }
}

impl Op for RaiseReplication {
    fn name(&self) -> &'static str {
        "RaiseReplication"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        self.raised(view).map(drop)
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.raised(view).map(Change::Container));
        Ok(Outcome::Done)
    }
}
