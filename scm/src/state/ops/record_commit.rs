//! Records that a container has data, so that the loss of all its replicas does not look like an unwritten container.

use ozone_common::ids::ContainerId;

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::state::model::{Change, QueueError, View};

/// Has no effect on a container that is closed or has a commit on record. A striped one records a block instead.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RecordCommit {
    #[prost(uint64, tag = "1")]
    pub(crate) container: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) sequence_id: u64,
}

impl Op for RecordCommit {
    fn name(&self) -> &'static str {
        "RecordCommit"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let found = view.model.container(ContainerId(self.container));
        found
            .map(drop)
            .ok_or_else(|| Refusal::not_found("container", self.container))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let found = view.model.container(ContainerId(self.container));
        if let Some(container) = found.filter(|it| it.awaits_first_commit()) {
            out.push(Change::Container(Container {
                sequence_id: self.sequence_id,
                blocks: container.blocks.max(container.is_striped().into()),
                ..container.as_ref().clone()
            }));
        }
        Ok(Outcome::Done)
    }
}
