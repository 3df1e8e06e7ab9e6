//! Records a container of an earlier epoch, or further holders of it, from the reports of datanodes.

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::hdds::{EcReplicationConfig, LifeCycleState};

use super::{Op, Outcome, Refusal};
use crate::container::{ADOPTED, Container};
use crate::state::model::{Change, Model, QueueError, View};
use crate::state::rows::{redundancy_from, uuid_from, uuids_from};

/// A new row is CLOSING, and the usual transitions take it to the state of its replicas.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AdoptContainer {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) pipeline: Vec<u8>,
    /// Never lowers the factor of an existing row.
    #[prost(int32, tag = "3")]
    pub(crate) factor: i32,
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub(crate) members: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub(crate) copies: Vec<Vec<u8>>,
    #[prost(uint64, tag = "6")]
    pub(crate) blocks: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) at_ms: u64,
    #[prost(message, optional, tag = "8")]
    pub(crate) scheme: Option<EcReplicationConfig>,
}

impl AdoptContainer {
    /// Returns the resulting row, or `None` if the command is malformed.
    fn row(&self, model: &Model) -> Option<Container> {
        let id = ContainerId(self.id);
        let replication = redundancy_from(self.factor, self.scheme.as_ref())?;
        let mut row = match model.container(id) {
            Some(known) => known.as_ref().clone(),
            None => Container {
                id,
                state: LifeCycleState::Closing,
                pipeline: uuid_from::<PipelineId>(&self.pipeline)?,
                replication,
                owner: ADOPTED.to_owned(),
                used_bytes: 0,
                blocks: self.blocks,
                sequence_id: 0,
                changed_ms: self.at_ms,
                members: Vec::new(),
                copies: Vec::new(),
                condemned: Vec::new(),
                emptied: false,
            },
        };
        if replication.nodes() > row.replication.nodes() {
            row.replication = replication;
        }
        for node in uuids_from::<DatanodeId>(&self.members)? {
            if !row.members.contains(&node) {
                row.members.push(node);
                // It may have been chosen as a target before its own replica was on record.
                row.copies.retain(|copy| *copy != node);
            }
        }
        for node in uuids_from::<DatanodeId>(&self.copies)? {
            if !row.copies.contains(&node) {
                row.copies.push(node);
            }
        }
        Some(row)
    }
}

impl Op for AdoptContainer {
    fn name(&self) -> &'static str {
        "AdoptContainer"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        if !view.model.predates_epoch(ContainerId(self.id)) {
            return Err(Refusal::bad_state(
                "container",
                self.id,
                "not of an earlier epoch",
            ));
        }
        self.row(view.model)
            .map(drop)
            .ok_or(Refusal::Malformed("adoption"))
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.row(view.model).map(Change::Container));
        Ok(Outcome::Done)
    }
}
