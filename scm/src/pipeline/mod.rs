//! Pipelines: groups of datanodes that replicate blocks together.
//!
//! SCM plans a pipeline ([`create`]) and commands its members to create it. The pipeline opens when they report it, and
//! closes permanently when members are lost ([`transition`]). Member reports are soft state ([`reports`]); the rest is
//! replicated.

pub(crate) mod create;
pub(crate) mod reports;
pub(crate) mod transition;
pub(crate) mod wire;

use ozone_common::ids::{DatanodeId, PipelineId};
pub(crate) use ozone_proto::hdds::PipelineState;
use ozone_proto::hdds::{ReplicationFactor, ReplicationType};

/// How many datanodes hold each block of a pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Replication {
    /// RATIS/ONE: one replica.
    One,
    /// RATIS/THREE: three replicas, acknowledged by two.
    Three,
}

impl Replication {
    /// Parses a replication type and factor. Returns `None` if they are not supported.
    pub(crate) fn from_proto(kind: i32, factor: i32) -> Option<Self> {
        let ratis = ReplicationType::try_from(kind) == Ok(ReplicationType::Ratis);
        match ReplicationFactor::try_from(factor) {
            Ok(ReplicationFactor::One) if ratis => Some(Self::One),
            Ok(ReplicationFactor::Three) if ratis => Some(Self::Three),
            _ => None,
        }
    }

    /// Returns the number of replicas of a healthy container.
    pub(crate) fn replicas(self) -> usize {
        match self {
            Self::One => 1,
            Self::Three => 3,
        }
    }

    /// Returns the quorum size. Every quorum contains all acknowledged writes.
    pub(crate) fn quorum(self) -> usize {
        self.replicas() / 2 + 1
    }

    /// Returns the factor in Ozone's protocol.
    pub(crate) fn factor(self) -> ReplicationFactor {
        match self {
            Self::One => ReplicationFactor::One,
            Self::Three => ReplicationFactor::Three,
        }
    }
}

impl std::fmt::Display for Replication {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RATIS/{}", self.factor().as_str_name())
    }
}

/// The replicated record of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pipeline {
    /// Also the id of the pipeline's Raft group.
    pub(crate) id: PipelineId,
    pub(crate) replication: Replication,
    /// ALLOCATED until the members report the pipeline, then OPEN, then CLOSED. A DORMANT one gets no new blocks.
    pub(crate) state: PipelineState,
    pub(crate) members: Vec<DatanodeId>,
    /// The member that should lead, so that leaders are spread evenly.
    pub(crate) suggested_leader: Option<DatanodeId>,
    /// Time of allocation or, once closed, of closing, in ms since the epoch.
    pub(crate) changed_ms: u64,
}

impl Pipeline {
    pub(crate) fn is_alive(&self) -> bool {
        self.state != PipelineState::PipelineClosed
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state == PipelineState::PipelineOpen
    }
}
