//! Takes datanodes out of service or returns them, all or none. Idempotent.

use std::sync::Arc;

use super::{Op, Outcome, Refusal};
use crate::node::{Absence, OperationalState, is_decommission, is_maintenance};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{Datanode, uuid_from};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SetOperationalState {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub(crate) nodes: Vec<Vec<u8>>,
    /// `None` returns the datanodes to service.
    #[prost(message, optional, tag = "2")]
    pub(crate) absence: Option<Absence>,
    /// The state on which SCM based its own decision. An administrator may have changed it since.
    #[prost(message, optional, tag = "3")]
    pub(crate) expected: Option<Absence>,
}

impl SetOperationalState {
    fn find<'a>(&self, view: View<'a>) -> Result<Vec<&'a Arc<Datanode>>, Refusal> {
        let find = |bytes: &Vec<u8>| {
            let id = uuid_from(bytes).ok_or(Refusal::Malformed("datanode id"))?;
            let found = view.model.datanode(id);
            found.ok_or_else(|| Refusal::not_found("datanode", id))
        };
        self.nodes.iter().map(find).collect()
    }

    /// A repeated request keeps the progress, and may change the end of a maintenance.
    fn after(&self, old: Option<Absence>) -> Option<Absence> {
        let new = self.absence?;
        let is_repeated = |old: &Absence| {
            new.goal().is_some() && is_maintenance(old.state()) == is_maintenance(new.state())
        };
        let until_ms = new.until_ms;
        Some(
            old.filter(is_repeated)
                .map_or(new, |old| Absence { until_ms, ..old }),
        )
    }
}

impl Op for SetOperationalState {
    fn name(&self) -> &'static str {
        "SetOperationalState"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let to = self.absence.map(|absence| absence.state());
        if to == Some(OperationalState::InService) {
            return Err(Refusal::Malformed("operational state"));
        }
        for node in self.find(view)? {
            let is_outdated = self.expected.is_some() && self.expected != node.absence;
            if is_outdated || (to.is_some_and(is_maintenance) && is_decommission(node.state())) {
                let state = format!("{}: recommission it first", node.state().as_str_name());
                return Err(Refusal::bad_state("datanode", node.id, state));
            }
        }
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.extend(self.find(view).into_iter().flatten().map(|node| {
            Change::Datanode(Datanode {
                absence: self.after(node.absence),
                ..node.as_ref().clone()
            })
        }));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use OperationalState::{Decommissioned, Decommissioning, EnteringMaintenance, InMaintenance};

    use super::super::testing::{Fixture, add_datanode, node_id};
    use super::*;
    use crate::state::rows::uuid_bytes;

    fn set(
        state: OperationalState,
        since_ms: u64,
        expected: Option<Absence>,
    ) -> SetOperationalState {
        SetOperationalState {
            nodes: vec![uuid_bytes(node_id(1))],
            absence: Some(Absence {
                state: state.into(),
                since_ms,
                until_ms: None,
                removed: false,
            }),
            expected,
        }
    }

    #[test]
    fn neither_a_repeated_request_nor_a_registration_changes_the_state() {
        let (mut fixture, start) = (Fixture::with_datanodes(1), set(Decommissioning, 5, None));
        fixture.run(&start).unwrap();
        fixture.run(&set(Decommissioned, 5, start.absence)).unwrap();
        fixture.run(&set(Decommissioning, 9, None)).unwrap();
        fixture.run(&add_datanode(1)).unwrap();
        fixture.run(&set(EnteringMaintenance, 9, None)).unwrap_err();
        assert_eq!(
            fixture.model.datanode(node_id(1)).unwrap().state(),
            Decommissioned
        );
    }

    #[test]
    fn the_end_of_a_drain_is_refused_if_another_has_replaced_it() {
        let (mut fixture, start) = (
            Fixture::with_datanodes(1),
            set(EnteringMaintenance, 5, None),
        );
        fixture.run(&start).unwrap();
        fixture.run(&set(Decommissioning, 6, None)).unwrap();
        fixture
            .run(&set(Decommissioned, 5, start.absence))
            .unwrap_err();
        fixture
            .run(&set(InMaintenance, 5, start.absence))
            .unwrap_err();
    }
}
