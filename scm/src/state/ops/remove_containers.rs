//! Removes the rows of deleted containers. Their ids are never used again.

use std::collections::BTreeSet;

use ozone_common::ids::ContainerId;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};

/// Skips the containers that are unknown, or must keep their row.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RemoveContainers {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) ids: Vec<u64>,
}

impl Op for RemoveContainers {
    fn name(&self) -> &'static str {
        "RemoveContainers"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let mut ids: BTreeSet<_> = self.ids.iter().copied().map(ContainerId).collect();
        ids.retain(|id| {
            view.model
                .container(*id)
                .is_some_and(|it| it.is_removable())
        });
        out.extend(ids.into_iter().map(Change::ContainerRemoved));
        Ok(Outcome::Done)
    }
}
