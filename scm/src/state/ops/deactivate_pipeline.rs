//! Makes an open pipeline dormant: it keeps its members and containers, but gets no new blocks. Idempotent.

use ozone_common::ids::PipelineId;

use super::{Op, Outcome, Refusal};
use crate::pipeline::{Pipeline, PipelineState};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct DeactivatePipeline {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) id: Vec<u8>,
}

impl DeactivatePipeline {
    fn deactivated(&self, view: View<'_>) -> Result<Pipeline, Refusal> {
        let id: PipelineId = uuid_from(&self.id).ok_or(Refusal::Malformed("pipeline id"))?;
        let found = view.model.pipeline(id);
        let pipeline = found.ok_or_else(|| Refusal::not_found("pipeline", id))?;
        match pipeline.state {
            PipelineState::PipelineOpen | PipelineState::PipelineDormant => Ok(Pipeline {
                state: PipelineState::PipelineDormant,
                ..pipeline.as_ref().clone()
            }),
            _ => Err(Refusal::bad_state("pipeline", id, "not open")),
        }
    }
}

impl Op for DeactivatePipeline {
    fn name(&self) -> &'static str {
        "DeactivatePipeline"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        self.deactivated(view).map(drop)
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.deactivated(view).map(Change::Pipeline));
        Ok(Outcome::Done)
    }
}
