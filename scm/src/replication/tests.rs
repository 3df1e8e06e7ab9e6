#![allow(clippy::unwrap_used, clippy::expect_used)]

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;

use super::*;
use crate::placement::tests::{in_racks, views};
use crate::testing::{node_id, pipeline_id};

pub(super) fn closed() -> Container {
    Container {
        id: ContainerId(1),
        state: LifeCycleState::Closed,
        pipeline: pipeline_id(9),
        replication: Redundancy::THREE,
        owner: "om".to_owned(),
        used_bytes: 50,
        blocks: 1,
        sequence_id: 7,
        changed_ms: 0,
        members: Vec::new(),
        copies: Vec::new(),
        condemned: Vec::new(),
        emptied: false,
    }
}

pub(super) fn replica(node: u128, sequence_id: u64) -> Replica {
    Replica {
        node: node_id(node),
        state: ReplicaState::ReplicaClosed,
        used_bytes: 50,
        blocks: 1,
        sequence_id,
        delete_transaction: 0,
        empty: false,
        incomplete_blocks: 0,
        first_incomplete_bcsid: 0,
        pipeline: None,
        original: true,
        unit: None,
        scheme: None,
    }
}

pub(super) fn node(id: u128, remaining: u64) -> NodeView {
    NodeView {
        id: node_id(id),
        health: Health::Healthy,
        registered: true,
        remaining,
        state: OperationalState::InService,
        place: Place::default(),
        has_room: [true, false],
    }
}

pub(super) fn view_of<'a>(
    container: &'a Container,
    replicas: &'a [Replica],
    nodes: &'a [NodeView],
) -> ReplicationView<'a> {
    ReplicationView {
        container,
        replicas,
        nodes,
        rules: Rules::default(),
    }
}

pub(super) fn decide(
    container: &Container,
    replicas: &[Replica],
    nodes: &[NodeView],
    busy: impl Fn(DatanodeId) -> usize,
) -> Option<ReplicationTask> {
    super::decide(&view_of(container, replicas, nodes), busy)
}

fn task(source: u128, target: u128) -> Option<ReplicationTask> {
    Some(ReplicationTask::Copy {
        source: node_id(source),
        target: node_id(target),
    })
}

#[test]
fn a_repair_awaits_a_slot_only_while_all_its_sources_are_at_their_limit() {
    let replicas = [1, 2, 3].map(|n| replica(n, 7));
    let (container, nodes) = (closed(), [1, 2, 3].map(|n| node(n, 900)));
    let view = |copies: usize| view_of(&container, &replicas[..copies], &nodes);
    assert!(view(2).awaits_slot(|id| id != node_id(3)));
    assert!(!view(2).awaits_slot(|id| id == node_id(1)));
    assert!(!view(3).awaits_slot(|_| true));
    assert!(!view(0).awaits_slot(|_| true));
}

#[test]
fn copy_goes_to_the_least_loaded_then_emptiest_datanode() {
    let replicas = [replica(1, 7), replica(2, 7)];
    let nodes = [node(1, 900), node(2, 900), node(4, 100), node(5, 200)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), task(1, 5));
    let busy = |id| usize::from(id == node_id(5) || id == node_id(1));
    assert_eq!(decide(&closed(), &replicas, &nodes, busy), task(2, 4));
}

#[test]
fn repairs_reach_a_second_rack_and_its_replica_is_never_the_surplus() {
    let (map, container) = (in_racks("aaaab"), closed());
    let (replicas, mut nodes) = ([1, 2, 3, 5].map(|n| replica(n, 7)), views(&map));
    nodes[4].remaining = 100;
    let next = |replicas: &[Replica]| {
        super::decide(
            &ReplicationView {
                rules: map.rules(),
                ..view_of(&container, replicas, &nodes)
            },
            |_| 0,
        )
    };
    assert_eq!(next(&replicas[..2]), task(1, 5));
    assert_eq!(next(&replicas[..3]), task(1, 5));
    assert_eq!(
        next(&replicas),
        Some(ReplicationTask::Delete { node: node_id(1) })
    );
    assert_eq!(next(&replicas[1..]), None);
}

#[test]
fn the_surplus_replica_is_the_one_that_missed_deletions() {
    let current = |n| Replica {
        delete_transaction: 5,
        ..replica(n, 7)
    };
    let replicas = [current(1), current(2), replica(3, 7), current(4)];
    let nodes = [node(1, 100), node(2, 200), node(3, 900), node(4, 200)];
    let delete = ReplicationTask::Delete { node: node_id(3) };
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), Some(delete));
}

#[test]
fn healthy_open_and_single_containers_are_left_alone() {
    let replicas = [replica(1, 7), replica(2, 7), replica(3, 7)];
    let nodes = [node(1, 900), node(2, 900), node(4, 900)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
    let open = Container {
        state: LifeCycleState::Open,
        ..closed()
    };
    assert_eq!(decide(&open, &replicas[..1], &nodes, |_| 0), None);
    let single = Container {
        replication: Redundancy::ONE,
        ..closed()
    };
    assert_eq!(decide(&single, &[], &nodes, |_| 0), None);
}

fn deletion(node: u128) -> Option<ReplicationTask> {
    Some(ReplicationTask::Delete {
        node: node_id(node),
    })
}

#[test]
fn deletion_prefers_damaged_replicas_then_the_fullest_datanode() {
    let mut replicas = vec![replica(1, 7), replica(2, 7), replica(3, 7), replica(4, 7)];
    let nodes = [node(1, 900), node(2, 300), node(3, 900), node(4, 900)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), deletion(2));
    replicas[3].state = ReplicaState::ReplicaUnhealthy;
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), deletion(4));
    replicas.pop();
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
}

#[test]
fn replica_on_a_stale_datanode_does_not_justify_a_deletion() {
    let replicas = [replica(1, 7), replica(2, 7), replica(3, 7), replica(4, 7)];
    let stale = NodeView {
        health: Health::Stale,
        ..node(4, 900)
    };
    let nodes = [node(1, 900), node(2, 900), node(3, 900), stale];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
}

fn in_place(node: u128) -> Option<ReplicationTask> {
    Some(ReplicationTask::Reconcile {
        node: node_id(node),
    })
}

fn damaged(node: u128, incomplete_blocks: u64) -> Replica {
    Replica {
        state: ReplicaState::ReplicaUnhealthy,
        incomplete_blocks,
        ..replica(node, 7)
    }
}

#[test]
fn a_damaged_replica_is_deleted_only_as_the_last_resort_beside_two_good_ones() {
    let mut replicas = [replica(1, 7), replica(2, 7), damaged(3, 1)];
    let mut nodes = [node(1, 900), node(2, 900), node(3, 900), node(4, 900)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), in_place(3));
    let failed = |id| if id == node_id(3) { FAILED } else { 0 };
    assert_eq!(decide(&closed(), &replicas, &nodes, failed), task(1, 4));
    assert_eq!(
        decide(&closed(), &replicas, &nodes[..3], failed),
        deletion(3)
    );
    assert_eq!(
        decide(&closed(), &replicas[1..], &nodes[1..3], failed),
        in_place(3)
    );
    replicas[2] = damaged(3, 0);
    assert_eq!(
        decide(&closed(), &replicas, &nodes[..3], |_| 0),
        deletion(3)
    );
    nodes[2].remaining = 0;
    assert_eq!(decide(&closed(), &replicas, &nodes[..3], |_| 0), None);
    let all = [1, 2, 3].map(|node| damaged(node, 1));
    assert_eq!(decide(&closed(), &all, &nodes, |_| 0), in_place(1));
}

#[test]
fn a_stale_replica_catches_up_in_place_unless_it_missed_deletions() {
    let mut replicas = vec![replica(1, 7), replica(2, 5), replica(3, 5)];
    replicas[1].state = ReplicaState::ReplicaQuasiClosed;
    replicas[2].state = ReplicaState::ReplicaQuasiClosed;
    let nodes = [node(1, 900), node(2, 900), node(3, 900), node(4, 900)];
    let decide = |replicas: &[Replica], nodes| decide(&closed(), replicas, nodes, |_| 0);
    assert_eq!(decide(&replicas, &nodes), in_place(2));
    replicas[0].delete_transaction = 1;
    assert_eq!(decide(&replicas, &nodes), task(1, 4));
    assert_eq!(
        decide(&replicas, &nodes[..3]),
        in_place(2),
        "one good replica is not a quorum"
    );
    replicas[1] = Replica {
        node: node_id(2),
        ..replicas[0]
    };
    assert_eq!(decide(&replicas, &nodes[..3]), deletion(3));
    replicas.pop();
    assert_eq!(decide(&replicas, &nodes[..3]), task(1, 3));
}

#[test]
fn the_last_replica_is_copied_even_if_it_is_stale() {
    let nodes = [node(1, 900), node(2, 900)];
    assert_eq!(
        decide(&closed(), &[replica(1, 5)], &nodes, |_| 0),
        task(1, 2)
    );
}

#[test]
fn unconfirmed_sequence_id_causes_no_deletion() {
    let replicas = [replica(1, 7), replica(2, 7), replica(3, 1_000_000)];
    let nodes = [node(1, 900), node(2, 900), node(3, 900)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), in_place(1));
    assert_eq!(
        decide(&closed(), &replicas, &nodes, |_| FAILED),
        in_place(1)
    );
}

#[test]
fn copies_do_not_confirm_the_sequence_id_of_their_source() {
    // The false report may be the one that closed the container.
    for (sequence_id, count) in [(7, 4), (7, 5), (99, 4), (99, 5)] {
        let container = Container {
            sequence_id,
            members: (1..=3).map(node_id).collect(),
            copies: (4..=count).map(node_id).collect(),
            ..closed()
        };
        let nodes: Vec<_> = (1..=count).map(|n| node(n, 900)).collect();
        let mut replicas = vec![replica(1, 7), replica(2, 7)];
        replicas.extend((3..=count).map(|n| replica(n, 99)));
        let repair = in_place(1).filter(|_| count == 4);
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), repair);
        replicas[1].sequence_id = 99;
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), deletion(1));
    }
}

#[test]
fn copy_waits_until_all_holders_register_or_die() {
    let container = Container {
        members: vec![node_id(1), node_id(2), node_id(3)],
        ..closed()
    };
    let silent = |health| NodeView {
        registered: false,
        health,
        ..node(3, 0)
    };
    let replicas = [replica(1, 7), replica(2, 7)];
    let decide = |third: &[NodeView]| {
        let nodes = [&[node(1, 900), node(2, 900)], third, &[node(4, 900)]].concat();
        decide(&container, &replicas, &nodes, |_| 0)
    };
    assert_eq!(decide(&[]), None);
    assert_eq!(decide(&[silent(Health::Healthy)]), None);
    assert_eq!(decide(&[silent(Health::Stale)]), None);
    assert_eq!(decide(&[silent(Health::Dead)]), task(1, 4));
    let retired = with_state(OperationalState::Decommissioned, silent(Health::Healthy));
    assert_eq!(decide(&[retired]), task(1, 4));
}

#[test]
fn the_last_quasi_closed_replica_is_copied_once_the_others_are_lost() {
    let mut container = Container {
        state: LifeCycleState::QuasiClosed,
        members: vec![node_id(1), node_id(2), node_id(3)],
        ..closed()
    };
    let quasi = |n, sequence_id| Replica {
        state: ReplicaState::ReplicaQuasiClosed,
        ..replica(n, sequence_id)
    };
    let dead = |n| NodeView {
        health: Health::Dead,
        ..node(n, 900)
    };
    let mut nodes = vec![node(1, 900), node(2, 900), node(3, 900), node(4, 900)];
    nodes.push(node(5, 800));
    let mut replicas = vec![quasi(1, 7), quasi(2, 7)];
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
    replicas[1].state = ReplicaState::ReplicaUnhealthy;
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
    replicas.pop();
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
    nodes[1] = dead(2);
    nodes[2] = dead(3);
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
    container.copies = vec![node_id(4), node_id(5)];
    replicas.push(quasi(4, 7));
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 5));
    replicas.push(quasi(5, 7));
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
}

#[test]
fn returning_replica_with_more_commits_is_kept() {
    let single = Container {
        replication: Redundancy::ONE,
        sequence_id: 0,
        blocks: 0,
        ..closed()
    };
    let nodes = [node(1, 100), node(2, 900)];
    let replicas = [replica(1, 7), replica(2, 0)];
    assert_eq!(decide(&single, &replicas, &nodes, |_| 0), deletion(2));
    let quasi = Replica {
        state: ReplicaState::ReplicaQuasiClosed,
        ..replicas[0]
    };
    let in_transition = [quasi, replicas[1]];
    assert_eq!(decide(&single, &in_transition, &nodes, |_| 0), None);
}

#[test]
fn only_complete_replicas_on_live_datanodes_are_sources() {
    let dead = NodeView {
        health: Health::Dead,
        ..node(1, 900)
    };
    let replicas = [replica(1, 7), replica(2, 6)];
    let nodes = [dead, node(2, 900), node(4, 900)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
}

#[test]
fn full_datanode_is_not_a_target() {
    let nodes = [node(1, 900), node(4, 50)];
    assert_eq!(decide(&closed(), &[replica(1, 7)], &nodes, |_| 0), None);
}

fn with_state(state: OperationalState, node: NodeView) -> NodeView {
    NodeView { state, ..node }
}

#[test]
fn a_replica_on_a_decommissioning_datanode_is_a_source_and_does_not_count() {
    let mut nodes: Vec<_> = (1..=5).map(|n| node(n, 900)).collect();
    nodes[0].state = OperationalState::Decommissioning;
    nodes[3].state = OperationalState::Decommissioned;
    let mut replicas = vec![replica(1, 7), replica(2, 7), replica(3, 7)];
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), task(1, 5));
    replicas.push(replica(5, 7));
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
    nodes[0].state = OperationalState::InService;
    assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), deletion(1));
}

#[test]
fn one_replica_in_maintenance_counts_while_its_datanode_is_down_but_not_two() {
    let container = Container {
        members: (1..=3).map(node_id).collect(),
        ..closed()
    };
    let mut nodes: Vec<_> = (1..=4).map(|n| node(n, 900)).collect();
    nodes[2] = with_state(OperationalState::InMaintenance, node(3, 900));
    nodes[2].health = Health::Dead;
    let replicas = [replica(1, 7), replica(2, 7)];
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
    nodes[1].state = OperationalState::EnteringMaintenance;
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
    nodes[1].state = OperationalState::InService;
    nodes[2].state = OperationalState::InService;
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
}

#[test]
fn the_only_replica_is_copied_before_a_maintenance() {
    let single = Container {
        replication: Redundancy::ONE,
        ..closed()
    };
    let nodes = [
        with_state(OperationalState::EnteringMaintenance, node(1, 900)),
        node(2, 900),
    ];
    assert_eq!(decide(&single, &[replica(1, 7)], &nodes, |_| 0), task(1, 2));
}

#[test]
fn a_move_deletes_its_source_only_while_all_other_replicas_are_safe() {
    let planned = ozone_placement::balance::Move {
        source: node_id(2),
        target: node_id(4),
        bytes: 50,
    };
    let step = |replicas: &[Replica], nodes: &[NodeView]| {
        moves::next_step(planned, &view_of(&closed(), replicas, nodes))
    };
    let mut nodes: Vec<_> = (1..=4).map(|n| node(n, 900)).collect();
    let replicas: Vec<_> = (1..=4).map(|n| replica(n, 7)).collect();
    assert_eq!(step(&replicas[..2], &nodes), None);
    assert_eq!(step(&replicas[..3], &nodes), task(2, 4));
    assert_eq!(step(&replicas, &nodes), deletion(2));
    assert_eq!(step(&replicas[1..], &nodes), None);
    let is_obsolete = |holders: [u128; 3]| {
        moves::is_obsolete(
            planned,
            &view_of(&closed(), &holders.map(|n| replica(n, 7)), &nodes),
        )
    };
    assert_eq!(
        [[1, 2, 3], [1, 3, 4], [1, 2, 4]].map(is_obsolete),
        [false, false, true]
    );
    nodes[3].health = Health::Stale;
    assert_eq!(step(&replicas, &nodes), None);
    nodes[3] = with_state(OperationalState::Decommissioning, node(4, 900));
    assert_eq!(step(&replicas, &nodes), None);
}

#[test]
fn the_next_leader_deletes_the_source_of_a_move_and_never_its_target() {
    let moved = Container {
        replication: Redundancy::ONE,
        condemned: vec![node_id(1)],
        ..closed()
    };
    let (replicas, nodes) = ([replica(1, 7), replica(2, 7)], [node(1, 900), node(2, 100)]);
    assert_eq!(decide(&moved, &replicas, &nodes, |_| 0), deletion(1));
    assert_eq!(decide(&moved, &replicas[..1], &nodes, |_| 0), task(1, 2));
}

#[test]
fn the_detailed_health_tells_whether_the_number_of_replicas_is_right() {
    let nodes: Vec<_> = (1..=4).map(|id| node(id, 100)).collect();
    let health = |state, replica_state, count| {
        let container = &Container { state, ..closed() };
        let in_state = |id| Replica {
            state: replica_state,
            ..replica(id, 7)
        };
        let (replicas, nodes) = (&(1..=count).map(in_state).collect::<Vec<_>>(), &nodes);
        detailed_health_of(&view_of(container, replicas, nodes), 7)
    };
    for (count, suffix) in [(2, "_UNDER_REPLICATED"), (3, ""), (4, "_OVER_REPLICATED")] {
        let damaged = health(
            LifeCycleState::Closed,
            ReplicaState::ReplicaUnhealthy,
            count,
        );
        assert_eq!(damaged, format!("UNHEALTHY{suffix}"));
        let stuck = health(
            LifeCycleState::QuasiClosed,
            ReplicaState::ReplicaQuasiClosed,
            count,
        );
        assert_eq!(stuck, format!("QUASI_CLOSED_STUCK{suffix}"));
    }
    let missing = |state| health(state, ReplicaState::ReplicaClosed, 0);
    assert_eq!(missing(LifeCycleState::Closed), "MISSING");
    assert_eq!(
        missing(LifeCycleState::QuasiClosed),
        "QUASI_CLOSED_STUCK_MISSING"
    );
}

#[test]
fn a_damaged_replica_with_later_commits_is_repaired_and_never_deleted() {
    let ahead = Replica {
        sequence_id: 9,
        first_incomplete_bcsid: 1,
        ..damaged(1, 1)
    };
    let replicas = [ahead, replica(2, 7), replica(3, 7), replica(4, 7)];
    let nodes = [1, 2, 3, 4].map(|id| node(id, 900));
    for count in [3, 4] {
        assert_eq!(
            decide(&closed(), &replicas[..count], &nodes[..count], |_| FAILED),
            in_place(1)
        );
    }
}

#[test]
fn short_replicas_of_a_container_that_cannot_close_catch_up() {
    let stuck = Container {
        state: LifeCycleState::QuasiClosed,
        ..closed()
    };
    let replicas = [(1, 9), (2, 7), (3, 7)].map(|(id, commit)| Replica {
        state: ReplicaState::ReplicaQuasiClosed,
        ..replica(id, commit)
    });
    let nodes = [1, 2, 3].map(|id| node(id, 900));
    assert_eq!(decide(&stuck, &replicas, &nodes, |_| 0), in_place(2));
}

#[test]
fn an_unusable_replica_of_a_stuck_container_makes_room_unless_it_is_ahead() {
    let container = Container {
        state: LifeCycleState::QuasiClosed,
        ..closed()
    };
    let quasi = |node| Replica {
        state: ReplicaState::ReplicaQuasiClosed,
        ..replica(node, 7)
    };
    let mut replicas = [quasi(1), quasi(2), damaged(3, 0)];
    let nodes = [1, 2, 3].map(|id| node(id, 900));
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), deletion(3));
    assert_eq!(decide(&container, &replicas[1..], &nodes[1..], |_| 0), None);
    replicas[2].sequence_id = 8;
    assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
}

#[test]
#[should_panic(expected = "must leave a quorum")]
fn a_deletion_that_relies_on_a_stale_replica_panics() {
    let replicas = [replica(1, 7), replica(2, 7), replica(3, 6)];
    view_of(&closed(), &replicas, &[])
        .assert_keeps_data(ReplicationTask::Delete { node: node_id(1) });
}
