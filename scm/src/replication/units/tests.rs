#![allow(clippy::unwrap_used)]

use ozone_model::{Redundancy, Scheme};
use ozone_proto::scm::ReplicaState;

use super::*;
use crate::container::Container;
use crate::node::{Health, NodeView, OperationalState};
use crate::replication::tests::{closed, decide, node, replica, view_of};
use crate::replication::{health_of, is_movable};
use crate::testing::node_id;

/// An RS 3-2 container that datanodes 1 to 5 have written.
struct Case {
    container: Container,
    replicas: Vec<Replica>,
    nodes: Vec<NodeView>,
}

impl Case {
    /// `units` has the unit of each datanode, or 0.
    fn new(units: &[u32]) -> Self {
        let held = (1..).zip(units).filter(|(_, unit)| **unit > 0);
        Self {
            container: Container {
                replication: Redundancy::ErasureCoded(Scheme::RS_3_2),
                sequence_id: 0,
                members: (1..=5).map(node_id).collect(),
                ..closed()
            },
            replicas: held
                .map(|(n, unit)| Replica {
                    unit: UnitIndex::new(*unit),
                    ..replica(n, 0)
                })
                .collect(),
            nodes: (1..=units.len() as u128).map(|n| node(n, 900)).collect(),
        }
    }

    fn damage(&mut self, node: u128, incomplete_blocks: u64) {
        let unit = self
            .replicas
            .iter_mut()
            .find(|it| it.node == node_id(node))
            .unwrap();
        (unit.state, unit.incomplete_blocks) = (ReplicaState::ReplicaUnhealthy, incomplete_blocks);
    }

    fn view(&self) -> ReplicationView<'_> {
        view_of(&self.container, &self.replicas, &self.nodes)
    }

    fn task(&self, failed: &[u128]) -> Option<ReplicationTask> {
        let load = |id| {
            if failed.iter().any(|n| node_id(*n) == id) {
                FAILED
            } else {
                0
            }
        };
        decide(&self.container, &self.replicas, &self.nodes, load)
    }
}

fn reconstruct(target: u128, unit: u32) -> Option<ReplicationTask> {
    UnitIndex::new(unit).map(|unit| ReplicationTask::Reconstruct {
        target: node_id(target),
        unit,
    })
}

fn delete(node: u128) -> ReplicationTask {
    ReplicationTask::Delete {
        node: node_id(node),
    }
}

#[test]
fn a_second_copy_of_a_unit_does_not_replace_another_unit() {
    let case = Case::new(&[1, 2, 3, 4, 4, 0]);
    assert_eq!(health_of(&case.view(), 0), "UNDER_REPLICATED");
    assert!(!is_movable(&case.view()));
    assert_eq!(case.task(&[]), reconstruct(6, 5));
    assert_eq!(Case::new(&[1, 2, 3, 4, 4]).task(&[]), Some(delete(4)));
    let lost = Case::new(&[1, 2, 2, 0, 0]);
    assert_eq!(
        (health_of(&lost.view(), 0), lost.task(&[])),
        ("MISSING", None)
    );
}

#[test]
fn only_a_unit_with_a_safe_copy_is_surplus() {
    let mut case = Case::new(&[1, 2, 3, 4, 5, 3]);
    assert_eq!(case.task(&[]), Some(delete(3)));
    case.replicas[2].blocks += 1;
    assert_eq!(case.task(&[]), Some(delete(6)));
    case.replicas[5].blocks += 1;
    case.container.condemned.push(node_id(6));
    assert_eq!(case.task(&[]), Some(delete(6)));
    case.nodes[2].health = Health::Stale;
    assert_eq!(case.task(&[]), None);
}

#[test]
fn a_damaged_unit_is_repaired_in_place_and_then_on_one_other_datanode() {
    let mut case = Case::new(&[1, 2, 3, 4, 5, 0]);
    case.damage(2, 1);
    assert_eq!(case.task(&[]), reconstruct(2, 2));
    assert_eq!(case.task(&[2]), reconstruct(6, 2));
    let mut case = Case::new(&[1, 2, 3, 4, 5, 2, 0]);
    case.damage(2, 1);
    case.damage(6, 1);
    assert_eq!(case.task(&[2, 6]), reconstruct(2, 2));
}

#[test]
fn an_unusable_unit_makes_room_only_while_the_others_hold_all_data() {
    let mut case = Case::new(&[1, 2, 3, 4, 5]);
    case.damage(1, 0);
    case.damage(2, 0);
    assert_eq!(case.task(&[]), Some(delete(1)));
    case.damage(3, 0);
    assert_eq!(
        (health_of(&case.view(), 0), case.task(&[])),
        ("UNHEALTHY", None)
    );
}

#[test]
fn a_maintenance_leaves_one_unit_to_spare() {
    let mut case = Case::new(&[1, 2, 3, 4, 5, 0]);
    case.nodes[0].state = OperationalState::InMaintenance;
    assert_eq!(case.task(&[]), None);
    case.nodes[1].state = OperationalState::EnteringMaintenance;
    assert!(matches!(case.task(&[]), Some(ReplicationTask::Copy { .. })));
}

#[test]
fn a_datanode_that_is_down_for_maintenance_counts_only_for_its_own_unit() {
    for (units, task) in [
        ([0, 2, 3, 4, 5, 0], None),
        ([0, 2, 3, 4, 0, 1], reconstruct(5, 5)),
    ] {
        let mut case = Case::new(&units);
        (case.nodes[0].state, case.nodes[0].health) =
            (OperationalState::InMaintenance, Health::Dead);
        assert_eq!(case.task(&[]), task);
    }
}

#[test]
fn without_a_spare_a_failed_reconstruction_deletes_no_unit() {
    let mut case = Case::new(&[1, 2, 3, 4, 5, 0]);
    case.damage(1, 0);
    assert_eq!(case.task(&[6]), Some(delete(1)));
    case.damage(2, 0);
    assert_eq!(case.task(&[6]), reconstruct(6, 1));
}
