//! Gives up the last commits of a container, which no replica has.

use ozone_common::ids::ContainerId;

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::state::model::{Change, QueueError, View};

/// Lowers the container's sequence id to that of the last surviving commit. No other command may lower it.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AbandonCommits {
    #[prost(uint64, tag = "1")]
    pub(crate) container: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) sequence_id: u64,
}

impl Op for AbandonCommits {
    fn name(&self) -> &'static str {
        "AbandonCommits"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let found = view.model.container(ContainerId(self.container));
        found
            .map(drop)
            .ok_or_else(|| Refusal::not_found("container", self.container))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let found = view.model.container(ContainerId(self.container));
        if let Some(container) = found.filter(|it| it.sequence_id > self.sequence_id) {
            out.push(Change::Container(Container {
                sequence_id: self.sequence_id,
                ..container.as_ref().clone()
            }));
        }
        Ok(Outcome::Done)
    }
}
