//! Records that a good replica is about to be deleted, so that no later leader relies on it and deletes another.

use ozone_common::ids::{ContainerId, DatanodeId};

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CondemnReplica {
    #[prost(uint64, tag = "1")]
    pub(crate) container: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) node: Vec<u8>,
}

impl CondemnReplica {
    fn changed(&self, view: View<'_>) -> Result<Container, Refusal> {
        let node: DatanodeId = uuid_from(&self.node).ok_or(Refusal::Malformed("datanode id"))?;
        let found = view.model.container(ContainerId(self.container));
        let mut container = found
            .ok_or_else(|| Refusal::not_found("container", self.container))?
            .as_ref()
            .clone();
        if !container.condemned.contains(&node) {
            container.condemned.push(node);
        }
        Ok(container)
    }
}

impl Op for CondemnReplica {
    fn name(&self) -> &'static str {
        "CondemnReplica"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        self.changed(view).map(drop)
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.changed(view).map(Change::Container));
        Ok(Outcome::Done)
    }
}
