//! Changes the lifecycle state of a container.

use ozone_common::ids::ContainerId;
use ozone_proto::hdds::LifeCycleState;

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::container::lifecycle::{Step, step};
use crate::state::model::{Change, QueueError, View};

/// Sizes and counts never decrease, so that a late report cannot undo a newer one. An emptied container has none.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MoveContainer {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(int32, tag = "2")]
    pub(crate) to: i32,
    #[prost(uint64, tag = "3")]
    pub(crate) used_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) blocks: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) sequence_id: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) at_ms: u64,
    /// See [`Container::emptied`].
    #[prost(bool, tag = "7")]
    pub(crate) emptied: bool,
}

impl MoveContainer {
    fn target(&self) -> Result<LifeCycleState, Refusal> {
        LifeCycleState::try_from(self.to).map_err(|_| Refusal::Malformed("container state"))
    }
}

impl Op for MoveContainer {
    fn name(&self) -> &'static str {
        "MoveContainer"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let to = self.target()?;
        let found = view.model.container(ContainerId(self.id));
        let container = found.ok_or_else(|| Refusal::not_found("container", self.id))?;
        match step(container.state, to) {
            Step::Refused => {
                let state = container.state.as_str_name();
                Err(Refusal::bad_state("container", self.id, state))
            }
            Step::Move | Step::NoOp => Ok(()),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let found = view.model.container(ContainerId(self.id));
        let (Some(container), Ok(state)) = (found, self.target()) else {
            return Ok(Outcome::Done);
        };
        if step(container.state, state) == Step::Move {
            let emptied = container.emptied || self.emptied;
            let size = |old: u64, new: u64| if emptied { 0 } else { old.max(new) };
            out.push(Change::Container(Container {
                state,
                used_bytes: size(container.used_bytes, self.used_bytes),
                blocks: size(container.blocks, self.blocks),
                emptied,
                sequence_id: container.sequence_id.max(self.sequence_id),
                changed_ms: self.at_ms,
                ..container.as_ref().clone()
            }));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Fixture;
    use super::*;

    fn to(id: u64, state: LifeCycleState) -> MoveContainer {
        MoveContainer {
            id,
            to: state as i32,
            used_bytes: 10,
            blocks: 2,
            sequence_id: 7,
            at_ms: 3,
            emptied: false,
        }
    }

    #[test]
    fn late_transition_keeps_state_and_sizes() {
        let mut fixture = Fixture::with_datanodes(1);
        let pipeline = fixture.open_pipeline(9, &[1]);
        let id = fixture.add_container(pipeline);
        fixture.run(&to(id, LifeCycleState::Closing)).unwrap();
        fixture.run(&to(id, LifeCycleState::Closed)).unwrap();
        let late = MoveContainer {
            used_bytes: 1,
            ..to(id, LifeCycleState::Closing)
        };
        fixture.run(&late).unwrap();
        let container = fixture.model.container(ContainerId(id)).unwrap();
        assert_eq!(container.state, LifeCycleState::Closed);
        assert_eq!((container.used_bytes, container.sequence_id), (10, 7));
        assert_eq!(fixture.model.in_transition().count(), 0);
    }

    #[test]
    fn jumps_and_unknown_containers_are_refused() {
        let mut fixture = Fixture::with_datanodes(1);
        let pipeline = fixture.open_pipeline(9, &[1]);
        let id = fixture.add_container(pipeline);
        let jump = fixture.run(&to(id, LifeCycleState::Closed));
        assert!(matches!(jump, Err(Refusal::BadState { .. })));
        let unknown = fixture.run(&to(77, LifeCycleState::Closing));
        assert!(matches!(unknown, Err(Refusal::NotFound { .. })));
    }
}
