//! Adds a pipeline in the ALLOCATED state. A striped one gets its only container at once.

use std::collections::BTreeSet;

use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;
use ozone_proto::hdds::{EcReplicationConfig, PipelineState};

use super::{AddContainer, Op, Outcome, Refusal};
use crate::pipeline::Pipeline;
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{redundancy_from, uuid_from, uuids_from};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddPipeline {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub(crate) factor: i32,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(crate) members: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) suggested_leader: Vec<u8>,
    #[prost(uint64, tag = "5")]
    pub(crate) at_ms: u64,
    #[prost(message, optional, tag = "6")]
    pub(crate) scheme: Option<EcReplicationConfig>,
    /// The owner of a striped pipeline's container.
    #[prost(string, tag = "7")]
    pub(crate) owner: String,
}

impl AddPipeline {
    fn pipeline(&self) -> Option<Pipeline> {
        let members: Vec<DatanodeId> = uuids_from(&self.members)?;
        let replication = redundancy_from(self.factor, self.scheme.as_ref())?;
        let distinct = members.iter().collect::<BTreeSet<_>>().len();
        if distinct != replication.nodes() || members.len() != distinct {
            return None;
        }
        Some(Pipeline {
            id: uuid_from(&self.id)?,
            replication,
            state: PipelineState::PipelineAllocated,
            members,
            suggested_leader: uuid_from(&self.suggested_leader),
            changed_ms: self.at_ms,
        })
    }
}

impl Op for AddPipeline {
    fn name(&self) -> &'static str {
        "AddPipeline"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let pipeline = self.pipeline();
        let pipeline = pipeline.ok_or(Refusal::Malformed(
            "a pipeline needs valid ids and one member per replica",
        ))?;
        if view.model.pipeline(pipeline.id).is_some() {
            return Err(Refusal::bad_state(
                "pipeline",
                pipeline.id,
                "already present",
            ));
        }
        let unknown = pipeline
            .members
            .iter()
            .find(|m| view.model.datanode(**m).is_none());
        if let Some(member) = unknown {
            return Err(Refusal::not_found("datanode", member));
        }
        // Two successive leaders may both propose a single-node pipeline for the same datanode.
        let alone = pipeline.replication == Redundancy::ONE;
        let duplicate = view.model.pipelines().find(|other| {
            alone
                && other.is_alive()
                && other.members == pipeline.members
                && other.class() == pipeline.class()
        });
        match duplicate {
            Some(duplicate) => Err(Refusal::bad_state(
                "pipeline",
                duplicate.id,
                "already present",
            )),
            None => Ok(()),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.pipeline().map(Change::Pipeline));
        if let Some(pipeline) = self.pipeline().filter(Pipeline::is_striped) {
            let container = AddContainer {
                pipeline: self.id.clone(),
                owner: self.owner.clone(),
                at_ms: self.at_ms,
                members: self.members.clone(),
            };
            return Ok(container.add_to(&pipeline, view, out));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Fixture, add_pipeline, pipeline_id};
    use super::*;

    #[test]
    fn new_pipeline_is_allocated_but_not_open() {
        let mut fixture = Fixture::with_datanodes(3);
        fixture.run(&add_pipeline(9, &[1, 2, 3])).unwrap();
        let created = fixture.model.pipeline(pipeline_id(9)).unwrap();
        assert_eq!(created.state, PipelineState::PipelineAllocated);
        assert!(fixture.model.open_pipelines(Redundancy::THREE).is_empty());
    }

    #[test]
    fn duplicate_single_node_pipeline_is_refused() {
        let mut fixture = Fixture::with_datanodes(1);
        fixture.run(&add_pipeline(8, &[1])).unwrap();
        let duplicate = fixture.run(&add_pipeline(9, &[1]));
        assert!(matches!(duplicate, Err(Refusal::BadState { .. })));
    }

    #[test]
    fn members_must_be_known_distinct_and_as_many_as_replicas() {
        let mut fixture = Fixture::with_datanodes(2);
        let unknown = fixture.run(&add_pipeline(9, &[7]));
        assert!(matches!(unknown, Err(Refusal::NotFound { .. })));
        for members in [&[1u128, 2][..], &[1, 1, 2]] {
            let bad = fixture.run(&add_pipeline(9, members));
            assert!(matches!(bad, Err(Refusal::Malformed(_))), "{members:?}");
        }
    }
}
