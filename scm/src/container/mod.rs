//! Containers: sets of blocks, and the unit of replication.
//!
//! The container state is replicated through Raft ([`lifecycle`]). Replica locations are soft state from reports
//! ([`replicas`]). A pure function derives the next action from both ([`transition`]).

pub(crate) mod id_map;
pub(crate) mod lifecycle;
mod packing;
mod replica_table;
pub(crate) mod replicas;
pub(crate) mod table;
pub(crate) mod transition;

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_model::{DiskClass, Redundancy};
use ozone_proto::hdds;
pub(crate) use ozone_proto::hdds::LifeCycleState;

/// The owner of an adopted container: datanodes do not know the service for which it was created.
pub(crate) const ADOPTED: &str = "adopted";

/// The replicated record of a container. Sizes and counts date from the last state change; reports have current values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Container {
    /// Starts at 1 and is never reused.
    pub(crate) id: ContainerId,
    pub(crate) state: LifeCycleState,
    /// The pipeline that writes the container while it is open.
    pub(crate) pipeline: PipelineId,
    pub(crate) replication: Redundancy,
    /// The service that the container was created for.
    pub(crate) owner: String,
    /// Bytes of block data.
    pub(crate) used_bytes: u64,
    pub(crate) blocks: u64,
    /// Highest block commit sequence id reported at a state change; while open, the first one reported.
    pub(crate) sequence_id: u64,
    /// Time of the last state change, in ms since the epoch.
    pub(crate) changed_ms: u64,
    /// The pipeline members that wrote the container. Empty in rows that predate this field.
    pub(crate) members: Vec<DatanodeId>,
    /// Datanodes that were later chosen as replication targets.
    pub(crate) copies: Vec<DatanodeId>,
    /// Datanodes from which the balancer has moved it. A replica there may vanish at any moment.
    pub(crate) condemned: Vec<DatanodeId>,
    /// All blocks up to `sequence_id` were deleted. Blocks in a replica that has missed those deletions are garbage.
    pub(crate) emptied: bool,
}

impl Container {
    /// Whether `node` may hold a replica. Reports from other datanodes are ignored.
    pub(crate) fn may_be_on(&self, node: DatanodeId) -> bool {
        let known = self.members.iter().chain(&self.copies);
        self.members.is_empty() || known.into_iter().any(|holder| *holder == node)
    }

    /// Whether it is deleted and has lost no data. An abandoned container keeps its row, because files still refer to it.
    pub(crate) fn is_removable(&self) -> bool {
        self.state == LifeCycleState::Deleted
            && (self.emptied || (self.sequence_id == 0 && self.blocks == 0))
    }

    /// Whether its pipeline may still add commits.
    pub(crate) fn accepts_commits(&self) -> bool {
        matches!(self.state, LifeCycleState::Open | LifeCycleState::Closing)
    }

    /// Whether it accepts commits, and none is on record.
    pub(crate) fn awaits_first_commit(&self) -> bool {
        self.accepts_commits() && self.sequence_id == 0 && !(self.is_striped() && self.blocks > 0)
    }

    pub(crate) fn class(&self) -> DiskClass {
        DiskClass::of_pipeline(self.pipeline.0)
    }

    pub(crate) fn is_striped(&self) -> bool {
        self.replication.scheme().is_some()
    }

    /// Whether `members` are in the order of the pipeline, and thus of the units.
    pub(crate) fn has_ordered_members(&self) -> bool {
        self.owner != ADOPTED
    }

    /// Counts replicas, or the different units of a striped container.
    pub(crate) fn distinct<'r>(
        &self,
        replicas: impl IntoIterator<Item = &'r replicas::Replica>,
    ) -> usize {
        let Some(scheme) = self.replication.scheme() else {
            return replicas.into_iter().count();
        };
        let units = replicas
            .into_iter()
            .filter_map(|it| scheme.index(it.unit?.get()));
        units
            .fold(0_u32, |set, unit| set | (1 << unit.position()))
            .count_ones() as usize
    }

    /// Converts to Apache Ozone's message.
    pub(crate) fn to_proto(&self) -> hdds::ContainerInfoProto {
        hdds::ContainerInfoProto {
            container_id: id_to_wire(self.id),
            state: self.state as i32,
            pipeline_id: Some(crate::pipeline::wire::pipeline_id(self.pipeline)),
            used_bytes: self.used_bytes,
            number_of_keys: self.blocks,
            state_enter_time: i64::try_from(self.changed_ms).ok(),
            owner: self.owner.clone(),
            sequence_id: i64::try_from(self.sequence_id)
                .ok()
                .filter(|_| self.state != LifeCycleState::Open),
            replication_factor: Some(self.replication.factor() as i32),
            replication_type: self.replication.kind() as i32,
            ec_replication_config: self.replication.ec_config(),
            ..Default::default()
        }
    }
}

/// Converts a container id to its signed protobuf form.
pub(crate) fn id_to_wire(id: ContainerId) -> i64 {
    i64::try_from(id.get()).unwrap_or(i64::MAX)
}

/// Parses a container id from a message. Returns `None` unless it is positive.
pub(crate) fn id_from_wire(id: i64) -> Option<ContainerId> {
    u64::try_from(id).ok().filter(|id| *id > 0).map(ContainerId)
}
