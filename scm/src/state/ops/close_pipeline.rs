//! Closes a pipeline and moves its open containers to CLOSING. Idempotent.

use std::sync::Arc;

use ozone_common::ids::PipelineId;
use ozone_proto::hdds::{LifeCycleState, PipelineState};

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::pipeline::Pipeline;
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ClosePipeline {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) at_ms: u64,
}

impl ClosePipeline {
    fn find<'a>(&self, view: View<'a>) -> Result<&'a Arc<Pipeline>, Refusal> {
        let id: PipelineId = uuid_from(&self.id).ok_or(Refusal::Malformed("pipeline id"))?;
        let found = view.model.pipeline(id);
        found.ok_or_else(|| Refusal::not_found("pipeline", id))
    }
}

impl Op for ClosePipeline {
    fn name(&self) -> &'static str {
        "ClosePipeline"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        self.find(view).map(|_| ())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let Some(pipeline) = self.find(view).ok().filter(|p| p.is_alive()) else {
            return Ok(Outcome::Done);
        };
        out.push(Change::Pipeline(Pipeline {
            state: PipelineState::PipelineClosed,
            changed_ms: self.at_ms,
            ..pipeline.as_ref().clone()
        }));
        let open = view.model.open_containers(pipeline.id);
        let open = open.filter_map(|id| view.model.container(id));
        out.extend(open.map(|container| {
            Change::Container(Container {
                state: LifeCycleState::Closing,
                changed_ms: self.at_ms,
                ..container.as_ref().clone()
            })
        }));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::ids::ContainerId;
    use ozone_model::Redundancy;

    use super::super::testing::Fixture;
    use super::*;
    use crate::state::rows::uuid_bytes;

    #[test]
    fn closing_a_pipeline_closes_its_open_containers() {
        let mut fixture = Fixture::with_datanodes(1);
        let id = fixture.open_pipeline(9, &[1]);
        let containers = [fixture.add_container(id), fixture.add_container(id)];
        let close = ClosePipeline {
            id: uuid_bytes(id),
            at_ms: 5,
        };
        fixture.run(&close).unwrap();
        fixture.run(&close).unwrap();
        assert!(fixture.model.open_pipelines(Redundancy::ONE).is_empty());
        assert_eq!(fixture.model.open_containers(id).count(), 0);
        for container in containers {
            let container = fixture.model.container(ContainerId(container)).unwrap();
            assert_eq!(container.state, LifeCycleState::Closing);
            assert_eq!(container.changed_ms, 5);
        }
        assert_eq!(fixture.model.in_transition().count(), 2);
    }
}
