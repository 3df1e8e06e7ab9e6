//! Pipelines: groups of datanodes that replicate blocks together.
//!
//! SCM plans a pipeline ([`create`]) and commands its members to create it. The pipeline opens when they report it, and
//! closes permanently when members are lost ([`transition`]). Member reports are soft state ([`reports`]); the rest is
//! replicated.

pub(crate) mod create;
pub(crate) mod id;
pub(crate) mod reports;
pub(crate) mod rotation;
pub(crate) mod transition;
pub(crate) mod wire;

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
pub(crate) use ozone_proto::hdds::PipelineState;

/// The replicated record of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pipeline {
    /// Also the id of the pipeline's Raft group.
    pub(crate) id: PipelineId,
    pub(crate) replication: Redundancy,
    /// ALLOCATED until the members report the pipeline, then OPEN, then CLOSED. A DORMANT one gets no new blocks.
    pub(crate) state: PipelineState,
    pub(crate) members: Vec<DatanodeId>,
    /// The member that should lead, so that leaders are spread evenly.
    pub(crate) suggested_leader: Option<DatanodeId>,
    /// Time of allocation or, once closed, of closing, in ms since the epoch.
    pub(crate) changed_ms: u64,
}

impl Pipeline {
    pub(crate) fn class(&self) -> DiskClass {
        DiskClass::of_pipeline(self.id.0)
    }

    pub(crate) fn policy(&self) -> StoragePolicy {
        self.replication.on(self.class())
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.state != PipelineState::PipelineClosed
    }

    /// Whether its members store units, in their order, and have no Raft group.
    pub(crate) fn is_striped(&self) -> bool {
        self.replication.scheme().is_some()
    }

    /// Whether it can commit without the members that are down.
    pub(crate) fn has_quorum(&self, is_down: impl Fn(DatanodeId) -> bool) -> bool {
        self.members.iter().filter(|id| !is_down(**id)).count() >= self.replication.quorum()
    }

    /// Whether no member is down.
    pub(crate) fn is_whole(&self, is_down: impl Fn(DatanodeId) -> bool) -> bool {
        !self.members.iter().copied().any(is_down)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state == PipelineState::PipelineOpen
    }
}
