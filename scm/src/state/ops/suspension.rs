//! Suspends and resumes the deletion of blocks, ranges and replicas in the whole cluster.

use std::collections::BTreeSet;

use ozone_common::ids::ContainerId;
use ozone_proto::scm::DeletionSuspension;

use super::{Op, Outcome, Refusal, sequence};
use crate::state::model::{Change, Model, QueueError, View};
use crate::state::rows::{ROW_VERSION, SuspensionRow};

/// Begins a new suspension, also during another one. Cancels the queued deletions, because a namespace that has gone
/// back in time may refer to their blocks again.
pub(crate) fn suspend(model: &Model, reason: &str, at_ms: u64, out: &mut Vec<Change>) {
    let earlier = model.suspension();
    let starts_epoch = out.iter().any(|change| matches!(change, Change::Epoch(_)));
    out.push(Change::Suspension(SuspensionRow {
        version: ROW_VERSION,
        current: Some(DeletionSuspension {
            id: at_ms.max(earlier.map_or(0, |it| it.id) + 1),
            since_ms: earlier.map_or(at_ms, |it| it.since_ms),
            reason: reason.to_owned(),
            new_epoch: starts_epoch || earlier.is_some_and(|it| it.new_epoch),
        }),
        void_through: model.last_of(sequence::DELETED_TX_ID),
    }));
}

/// Begins a suspension without an epoch.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SuspendDeletion {
    #[prost(string, tag = "1")]
    pub(crate) reason: String,
    #[prost(uint64, tag = "2")]
    pub(crate) at_ms: u64,
}

impl Op for SuspendDeletion {
    fn name(&self) -> &'static str {
        "SuspendDeletion"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        suspend(view.model, &self.reason, self.at_ms, out);
        Ok(Outcome::Done)
    }
}

/// Ends the suspension `id`. Idempotent.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ResumeDeletion {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// Containers of earlier epochs that no datanode has. Their rows are removed.
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) vanished: Vec<u64>,
}

impl Op for ResumeDeletion {
    fn name(&self) -> &'static str {
        "ResumeDeletion"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        match view.model.suspension() {
            Some(current) if current.id != self.id => {
                let state = format!("suspended anew, because {}: check again", current.reason);
                Err(Refusal::bad_state("the deletion of", "blocks", state))
            }
            _ => Ok(()),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let model = view.model;
        let mut ids: BTreeSet<_> = self.vanished.iter().copied().map(ContainerId).collect();
        ids.retain(|id| model.predates_epoch(*id) && model.container(*id).is_some());
        out.extend(ids.into_iter().map(Change::ContainerRemoved));
        out.push(Change::Suspension(SuspensionRow {
            version: ROW_VERSION,
            current: None,
            void_through: model.void_through(),
        }));
        Ok(Outcome::Done)
    }
}
