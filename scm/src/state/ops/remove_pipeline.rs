//! Removes a closed pipeline after all members have left it. Idempotent.

use ozone_common::ids::PipelineId;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RemovePipeline {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) id: Vec<u8>,
}

impl Op for RemovePipeline {
    fn name(&self) -> &'static str {
        "RemovePipeline"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let id: PipelineId = uuid_from(&self.id).ok_or(Refusal::Malformed("pipeline id"))?;
        match view.model.pipeline(id) {
            Some(pipeline) if pipeline.is_alive() => {
                Err(Refusal::bad_state("pipeline", id, "not closed"))
            }
            _ => Ok(()),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let id = uuid_from::<PipelineId>(&self.id);
        let existing = id.filter(|id| view.model.pipeline(*id).is_some());
        out.extend(existing.map(Change::PipelineRemoved));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ClosePipeline;
    use super::super::testing::Fixture;
    use super::*;
    use crate::state::rows::uuid_bytes;

    #[test]
    fn only_a_closed_pipeline_is_removed() {
        let mut fixture = Fixture::with_datanodes(1);
        let id = fixture.open_pipeline(9, &[1]);
        let remove = RemovePipeline { id: uuid_bytes(id) };
        assert!(matches!(
            fixture.run(&remove),
            Err(Refusal::BadState { .. })
        ));
        fixture
            .run(&ClosePipeline {
                id: uuid_bytes(id),
                at_ms: 2,
            })
            .unwrap();
        fixture.run(&remove).unwrap();
        assert!(fixture.model.pipeline(id).is_none());
        fixture.run(&remove).unwrap();
    }
}
