//! Creates a container on an open pipeline, with an id from the replicated counter.

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::hdds::LifeCycleState;

use super::{Op, Outcome, Refusal, sequence};
use crate::container::Container;
use crate::pipeline::Pipeline;
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{ROW_VERSION, SequenceRow, uuid_from, uuids_from};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddContainer {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) pipeline: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) owner: String,
    #[prost(uint64, tag = "3")]
    pub(crate) at_ms: u64,
    /// The pipeline's members. Absent in version 1 entries.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub(crate) members: Vec<Vec<u8>>,
}

impl Op for AddContainer {
    fn name(&self) -> &'static str {
        "AddContainer"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let id: PipelineId = uuid_from(&self.pipeline).ok_or(Refusal::Malformed("pipeline id"))?;
        uuids_from::<DatanodeId>(&self.members).ok_or(Refusal::Malformed("member id"))?;
        match view.model.pipeline(id) {
            Some(pipeline) if pipeline.is_striped() => {
                Err(Refusal::bad_state("pipeline", id, "striped"))
            }
            Some(pipeline) if pipeline.is_open() => Ok(()),
            Some(pipeline) => {
                let state = pipeline.state.as_str_name();
                Err(Refusal::bad_state("pipeline", id, state))
            }
            None => Err(Refusal::not_found("pipeline", id)),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let found = uuid_from::<PipelineId>(&self.pipeline).and_then(|id| view.model.pipeline(id));
        Ok(found.map_or(Outcome::First(0), |pipeline| {
            self.add_to(pipeline, view, out)
        }))
    }
}

impl AddContainer {
    pub(super) fn add_to(
        &self,
        pipeline: &Pipeline,
        view: View<'_>,
        out: &mut Vec<Change>,
    ) -> Outcome {
        let id = view.model.last_of(sequence::CONTAINER_ID) + 1;
        let counter = SequenceRow {
            version: ROW_VERSION,
            last: id,
        };
        out.push(Change::Sequence(sequence::CONTAINER_ID.to_owned(), counter));
        out.push(Change::Container(Container {
            id: ContainerId(id),
            state: LifeCycleState::Open,
            pipeline: pipeline.id,
            replication: pipeline.replication,
            owner: self.owner.clone(),
            used_bytes: 0,
            blocks: 0,
            sequence_id: 0,
            changed_ms: self.at_ms,
            members: uuids_from(&self.members).unwrap_or_default(),
            copies: Vec::new(),
            condemned: Vec::new(),
            emptied: false,
        }));
        Outcome::First(id)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Fixture, add_pipeline, pipeline_id};
    use super::*;
    use crate::state::rows::uuid_bytes;

    #[test]
    fn ids_count_up_and_the_pipeline_lists_them() {
        let mut fixture = Fixture::with_datanodes(1);
        let pipeline = fixture.open_pipeline(9, &[1]);
        assert_eq!(fixture.add_container(pipeline), 1);
        assert_eq!(fixture.add_container(pipeline), 2);
        let open: Vec<_> = fixture.model.open_containers(pipeline).collect();
        assert_eq!(open, [ContainerId(1), ContainerId(2)]);
    }

    #[test]
    fn only_open_pipelines_take_containers() {
        let mut fixture = Fixture::with_datanodes(1);
        fixture.run(&add_pipeline(9, &[1])).unwrap();
        let add = |id| AddContainer {
            pipeline: uuid_bytes(pipeline_id(id)),
            owner: "om".to_owned(),
            at_ms: 1,
            members: Vec::new(),
        };
        assert!(matches!(
            fixture.run(&add(9)),
            Err(Refusal::BadState { .. })
        ));
        assert!(matches!(
            fixture.run(&add(8)),
            Err(Refusal::NotFound { .. })
        ));
    }
}
