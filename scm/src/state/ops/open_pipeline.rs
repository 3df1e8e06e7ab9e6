//! Opens an allocated pipeline for writes after its members have created it. Idempotent.

use ozone_common::ids::PipelineId;
use ozone_proto::hdds::PipelineState;

use super::{Op, Outcome, Refusal};
use crate::pipeline::Pipeline;
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OpenPipeline {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) id: Vec<u8>,
}

impl Op for OpenPipeline {
    fn name(&self) -> &'static str {
        "OpenPipeline"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let id = uuid_from(&self.id).ok_or(Refusal::Malformed("pipeline id"))?;
        let found = view.model.pipeline(id);
        let pipeline = found.ok_or_else(|| Refusal::not_found("pipeline", id))?;
        match pipeline.is_alive() {
            true => Ok(()),
            false => Err(Refusal::bad_state("pipeline", id, "closed")),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let found = uuid_from::<PipelineId>(&self.id).and_then(|id| view.model.pipeline(id));
        if let Some(pipeline) = found.filter(|pipeline| !pipeline.is_open()) {
            out.push(Change::Pipeline(Pipeline {
                state: PipelineState::PipelineOpen,
                ..pipeline.as_ref().clone()
            }));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use ozone_model::Redundancy;

    use super::super::testing::Fixture;
    use super::super::{ClosePipeline, OpenPipeline};
    use super::*;
    use crate::state::rows::uuid_bytes;

    #[test]
    fn an_opened_pipeline_can_be_chosen_and_a_closed_one_stays_closed() {
        let mut fixture = Fixture::with_datanodes(1);
        let id = fixture.open_pipeline(9, &[1]);
        assert_eq!(fixture.model.open_pipelines(Redundancy::ONE), [id]);
        let open = OpenPipeline { id: uuid_bytes(id) };
        fixture.run(&open).unwrap();
        let close = ClosePipeline {
            id: uuid_bytes(id),
            at_ms: 2,
        };
        fixture.run(&close).unwrap();
        assert!(matches!(fixture.run(&open), Err(Refusal::BadState { .. })));
    }
}
