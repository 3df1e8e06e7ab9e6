//! Records replication targets, so that SCM accepts their reports of the new replicas.

use ozone_common::ids::{ContainerId, DatanodeId};

use super::{Op, Outcome, Refusal};
use crate::container::Container;
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

/// Each container may appear at most once.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddCopies {
    #[prost(message, repeated, tag = "1")]
    pub(crate) copies: Vec<Copy>,
}

/// A container and the datanode that will receive a replica.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Copy {
    #[prost(uint64, tag = "1")]
    pub(crate) container: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) node: Vec<u8>,
}

impl Op for AddCopies {
    fn name(&self) -> &'static str {
        "AddCopies"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        let mut containers: Vec<_> = self.copies.iter().map(|copy| copy.container).collect();
        containers.sort_unstable();
        containers.dedup();
        let valid = |copy: &Copy| uuid_from::<DatanodeId>(&copy.node).is_some();
        match containers.len() == self.copies.len() && self.copies.iter().all(valid) {
            true => Ok(()),
            false => Err(Refusal::Malformed("copies")),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        for copy in &self.copies {
            let found = view.model.container(ContainerId(copy.container));
            let (Some(container), Some(node)) = (found, uuid_from(&copy.node)) else {
                continue;
            };
            // A member that has lost its replica is recorded like any other target.
            let mut container: Container = container.as_ref().clone();
            container.condemned.retain(|condemned| *condemned != node);
            if !container.copies.contains(&node) {
                container.copies.push(node);
            }
            out.push(Change::Container(container));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::AddContainer;
    use super::super::testing::{Fixture, node_id};
    use super::*;
    use crate::state::rows::uuid_bytes;

    #[test]
    fn only_members_and_copy_targets_may_hold_a_replica() {
        let mut fixture = Fixture::with_datanodes(3);
        let pipeline = fixture.open_pipeline(9, &[1]);
        let add = AddContainer {
            pipeline: uuid_bytes(pipeline),
            owner: "om".to_owned(),
            at_ms: 1,
            members: vec![uuid_bytes(node_id(1))],
        };
        fixture.run(&add).unwrap();
        let copy = |container| Copy {
            container,
            node: uuid_bytes(node_id(2)),
        };
        let copies = vec![copy(1), copy(77)];
        for _ in 0..2 {
            let copies = copies.clone();
            fixture.run(&AddCopies { copies }).unwrap();
        }
        let container = fixture.model.container(ContainerId(1)).unwrap();
        assert_eq!(container.copies, [node_id(2)]);
        let may = [1, 2, 3].map(|n| container.may_be_on(node_id(n)));
        assert_eq!(may, [true, true, false]);
        let copies = vec![copy(1), copy(1)];
        assert!(fixture.run(&AddCopies { copies }).is_err());
    }
}
