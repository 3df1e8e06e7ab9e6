//! Tests of container transitions.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;
use ozone_proto::scm::ReplicaState::{
    ReplicaClosed as Closed, ReplicaClosing as Closing, ReplicaOpen as Open,
    ReplicaQuasiClosed as Quasi,
};

use super::*;
use crate::testing::{node_id, pipeline_id};

const LIMIT: u64 = 1000;
const OPEN: PipelineStatus = PipelineStatus::Open;
const LEFT: PipelineStatus = PipelineStatus::Closed {
    cleared: true,
    member_lost: false,
};
const SERVING: PipelineStatus = PipelineStatus::Closed {
    cleared: false,
    member_lost: false,
};
const LOST: PipelineStatus = PipelineStatus::Closed {
    cleared: false,
    member_lost: true,
};

fn container(state: LifeCycleState, replication: Redundancy) -> Container {
    Container {
        id: ContainerId(1),
        state,
        pipeline: pipeline_id(9),
        replication,
        owner: "om".to_owned(),
        used_bytes: 0,
        blocks: 0,
        sequence_id: 0,
        changed_ms: 0,
        members: Vec::new(),
        copies: Vec::new(),
        condemned: Vec::new(),
        emptied: false,
    }
}

fn replica(node: u128, state: ReplicaState, sequence_id: u64) -> Replica {
    Replica {
        delete_transaction: 0,
        node: node_id(node),
        state,
        used_bytes: 10,
        blocks: 1,
        sequence_id,
        empty: false,
        incomplete_blocks: 0,
        first_incomplete_bcsid: 0,
        pipeline: None,
        original: true,
        unit: None,
        scheme: None,
    }
}

fn decide_three(
    state: LifeCycleState,
    replicas: &[Replica],
    pipeline: PipelineStatus,
) -> Vec<Action> {
    decide(&ContainerView {
        container: &container(state, Redundancy::THREE),
        replicas,
        pipeline,
        members: Some(&[node_id(1), node_id(2), node_id(3)]),
        lost: &[],
        size_limit: LIMIT,
        close_requested: false,
    })
}

fn moves_to(actions: &[Action]) -> Option<LifeCycleState> {
    match actions {
        [Action::Move { to, .. }] => Some(*to),
        _ => None,
    }
}

fn close(node: u128, force: bool) -> Action {
    Action::Close {
        node: node_id(node),
        force,
    }
}

#[test]
fn healthy_container_stays_open() {
    let replicas = [replica(1, Open, 3), replica(2, Open, 2)];
    assert!(decide_three(LifeCycleState::Open, &replicas, OPEN).is_empty());
    assert!(decide_three(LifeCycleState::Open, &[], OPEN).is_empty());
}

#[test]
fn container_closes_when_full_unhealthy_requested_or_without_pipeline() {
    let closing = Some(LifeCycleState::Closing);
    let full = Replica {
        used_bytes: LIMIT * 9 / 10,
        ..replica(1, Open, 1)
    };
    assert_eq!(
        moves_to(&decide_three(LifeCycleState::Open, &[full], OPEN)),
        closing
    );
    let almost = Replica {
        used_bytes: LIMIT * 9 / 10 - 1,
        ..full
    };
    assert_eq!(
        moves_to(&decide_three(LifeCycleState::Open, &[almost], OPEN)),
        None
    );
    let ended = [
        replica(1, Open, 1),
        replica(2, ReplicaState::ReplicaUnhealthy, 1),
    ];
    assert_eq!(
        moves_to(&decide_three(LifeCycleState::Open, &ended, OPEN)),
        closing
    );
    assert_eq!(
        moves_to(&decide_three(LifeCycleState::Open, &[], SERVING)),
        closing
    );
    let requested = decide(&ContainerView {
        container: &container(LifeCycleState::Open, Redundancy::ONE),
        replicas: &[],
        pipeline: OPEN,
        members: Some(&[node_id(1)]),
        lost: &[],
        size_limit: LIMIT,
        close_requested: true,
    });
    assert_eq!(moves_to(&requested), closing);
}

#[test]
fn closing_container_commands_all_replicas_and_follows_the_first_to_close() {
    let open = [replica(1, Open, 3), replica(2, Closing, 3)];
    let actions = decide_three(LifeCycleState::Closing, &open, OPEN);
    assert_eq!(actions, [close(1, false), close(2, false)]);
    let closed = [replica(1, Open, 3), replica(2, Closed, 7)];
    let actions = decide_three(LifeCycleState::Closing, &closed, OPEN);
    assert!(matches!(
        actions[..],
        [Action::Move {
            to: LifeCycleState::Closed,
            sequence_id: 7,
            used_bytes: 10,
            ..
        }]
    ));
    let quasi = [replica(1, Open, 3), replica(2, Quasi, 7)];
    let actions = decide_three(LifeCycleState::Closing, &quasi, LOST);
    assert_eq!(moves_to(&actions), Some(LifeCycleState::QuasiClosed));
}

#[test]
fn unwritten_container_is_deleted_after_all_members_leave() {
    let decide = |pipeline| decide_three(LifeCycleState::Closing, &[], pipeline);
    assert!(decide(OPEN).is_empty());
    assert!(decide(SERVING).is_empty());
    assert!(decide(LOST).is_empty());
    assert_eq!(moves_to(&decide(LEFT)), Some(LifeCycleState::Deleting));
}

#[test]
fn quasi_closed_replicas_wait_for_all_members_or_for_a_majority_of_survivors() {
    let two = [replica(1, Quasi, 5), replica(2, Quasi, 7)];
    assert!(decide_three(LifeCycleState::QuasiClosed, &two, SERVING).is_empty());
    let longest = decide_three(LifeCycleState::QuasiClosed, &two, LOST);
    assert_eq!(longest, [close(2, true)]);
    let three = [two[0], two[1], replica(3, Quasi, 7)];
    let longest = decide_three(LifeCycleState::QuasiClosed, &three, LEFT);
    assert_eq!(longest, [close(2, true), close(3, true)]);
    let lone = [replica(1, Quasi, 5)];
    assert!(decide_three(LifeCycleState::QuasiClosed, &lone, LOST).is_empty());
    let forced = [replica(1, Quasi, 5), replica(2, Closed, 7)];
    let closed = decide_three(LifeCycleState::QuasiClosed, &forced, LOST);
    assert_eq!(moves_to(&closed), Some(LifeCycleState::Closed));
}

#[test]
fn a_majority_closes_when_a_live_member_has_lost_its_replica() {
    let decide = |replicas: &[Replica], pipeline| {
        decide_three(LifeCycleState::QuasiClosed, replicas, pipeline)
    };
    let damaged = replica(3, ReplicaState::ReplicaUnhealthy, 2);
    let mut replicas = [replica(1, Quasi, 5), replica(2, Quasi, 7), damaged];
    assert_eq!(decide(&replicas, SERVING), [close(2, true)]);
    assert_eq!(decide(&replicas[..2], LEFT), [close(2, true)]);
    assert!(decide(&replicas[1..], LEFT).is_empty(), "no majority");
    replicas[2] = replica(3, Open, 9);
    assert_eq!(decide(&replicas, LEFT), [close(3, false)]);
}

#[test]
fn copies_do_not_count_toward_the_quorum() {
    let copied = Container {
        copies: vec![node_id(4)],
        ..container(LifeCycleState::QuasiClosed, Redundancy::THREE)
    };
    let decide = |replicas: &[Replica]| {
        decide(&ContainerView {
            container: &copied,
            replicas,
            pipeline: LOST,
            members: None,
            lost: &[],
            size_limit: LIMIT,
            close_requested: false,
        })
    };
    let with_copy = [replica(1, Quasi, 5), replica(4, Quasi, 5)];
    assert!(decide(&with_copy).is_empty());
    let with_member = [with_copy[0], with_copy[1], replica(2, Quasi, 7)];
    assert_eq!(decide(&with_member), [close(2, true)]);
}

#[test]
fn only_up_to_date_replicas_are_force_closed() {
    let replicas = [
        replica(1, Closed, 7),
        replica(2, Quasi, 5),
        replica(3, Quasi, 7),
    ];
    let actions = decide_three(LifeCycleState::Closed, &replicas, LEFT);
    assert_eq!(actions, [close(3, true)]);
    // A replica that can still close through the pipeline is only lagging.
    let lagging = [
        replica(1, Closed, 7),
        replica(2, Open, 5),
        replica(3, Closing, 6),
    ];
    let actions = decide_three(LifeCycleState::Closed, &lagging, OPEN);
    assert_eq!(actions, [close(2, false), close(3, false)]);
}

#[test]
fn only_a_container_whose_every_replica_is_empty_is_deleted() {
    let empty = |node| Replica {
        empty: true,
        blocks: 0,
        ..replica(node, Closed, 7)
    };
    let all = [empty(1), empty(2), empty(3)];
    let actions = decide_three(LifeCycleState::Closed, &all, LEFT);
    assert_eq!(moves_to(&actions), Some(LifeCycleState::Deleting));
    assert!(decide_three(LifeCycleState::Closed, &all[..2], LEFT).is_empty());
    let one_full = [empty(1), empty(2), replica(3, Closed, 7)];
    assert!(decide_three(LifeCycleState::Closed, &one_full, LEFT).is_empty());
}

#[test]
fn replicas_of_a_deleted_container_are_deleted() {
    let replicas = [replica(1, Closed, 7)];
    let delete = Action::Delete {
        node: node_id(1),
        force: false,
    };
    assert_eq!(
        decide_three(LifeCycleState::Deleting, &replicas, LEFT),
        [delete]
    );
    assert_eq!(
        decide_three(LifeCycleState::Deleted, &replicas, LEFT),
        [delete]
    );
    let gone = decide_three(LifeCycleState::Deleting, &[], LEFT);
    assert_eq!(moves_to(&gone), Some(LifeCycleState::Deleted));
}

#[test]
fn container_is_empty_only_after_all_members_report() {
    let empty = |node| Replica {
        empty: true,
        blocks: 0,
        ..replica(node, Closed, 0)
    };
    let decide = |replication, replicas: &[Replica], members: Option<&[DatanodeId]>| {
        let actions = decide(&ContainerView {
            container: &container(LifeCycleState::Closed, replication),
            replicas,
            pipeline: LOST,
            members,
            lost: &[],
            size_limit: LIMIT,
            close_requested: false,
        });
        moves_to(&actions)
    };
    let deleting = Some(LifeCycleState::Deleting);
    let one = |replicas: &[Replica], members| decide(Redundancy::ONE, replicas, members);
    let member: Option<&[DatanodeId]> = Some(&[node_id(1)]);
    assert_eq!(one(&[empty(1)], member), deleting);
    assert_eq!(
        one(&[empty(2)], member),
        None,
        "the member has not reported"
    );
    assert_eq!(one(&[empty(2)], None), deleting, "the pipeline was removed");
    assert_eq!(one(&[empty(2), empty(1)], member), deleting);
    let back = [empty(2), replica(1, Closed, 7)];
    assert_eq!(one(&back, member), None, "the member has data");
    let members = [node_id(1), node_id(2), node_id(3)];
    let copied = [empty(1), empty(2), empty(4)];
    let three = |replicas: &[Replica]| decide(Redundancy::THREE, replicas, Some(&members));
    assert_eq!(three(&copied), None);
    assert_eq!(three(&[copied[0], copied[1], empty(3)]), deleting);
}

#[test]
fn a_container_that_loses_its_last_replica_closes_and_is_not_taken_for_unwritten() {
    let decide = |state, blocks, lost: &[Replica], pipeline| {
        decide(&ContainerView {
            container: &Container {
                blocks,
                ..container(state, Redundancy::ONE)
            },
            replicas: &[],
            lost,
            pipeline,
            members: None,
            size_limit: LIMIT,
            close_requested: false,
        })
    };
    let (lost, to) = ([replica(1, Open, 3)], LifeCycleState::Closing);
    let closing = Action::Move {
        to,
        used_bytes: 10,
        blocks: 1,
        sequence_id: 0,
    };
    assert_eq!(decide(LifeCycleState::Open, 0, &lost, OPEN), [closing]);
    assert!(decide(to, 1, &[], LEFT).is_empty());
    assert!(decide(to, 0, &lost, LEFT).is_empty());
}

#[test]
fn a_container_that_had_blocks_is_deleted_only_if_deletions_have_emptied_it() {
    let mut written = Container {
        blocks: 4,
        sequence_id: 7,
        ..container(LifeCycleState::Closed, Redundancy::ONE)
    };
    let decide = |container: &Container, replica| {
        decide(&ContainerView {
            container,
            replicas: &[replica],
            pipeline: LEFT,
            members: None,
            lost: &[],
            size_limit: LIMIT,
            close_requested: false,
        })
    };
    let empty = |sequence_id, delete_transaction| Replica {
        empty: true,
        blocks: 0,
        delete_transaction,
        ..replica(1, Closed, sequence_id)
    };
    assert_eq!(
        moves_to(&decide(&written, empty(7, 1))),
        Some(LifeCycleState::Deleting)
    );
    assert_eq!(decide(&written, empty(7, 0)), [], "it has lost its rows");
    assert_eq!(decide(&written, empty(6, 1)), [], "it has missed a commit");

    written.state = LifeCycleState::Deleted;
    for (emptied, sequence_id, force) in [(true, 7, true), (true, 8, false), (false, 7, false)] {
        written.emptied = emptied;
        assert_eq!(written.is_removable(), emptied);
        assert_eq!(
            decide(&written, replica(1, Closed, sequence_id)),
            [Action::Delete {
                node: node_id(1),
                force
            }]
        );
    }
}

#[test]
fn a_single_survivor_closes_only_after_an_administrator_has_closed_its_container() {
    let replicas = [replica(1, Quasi, 5)];
    assert_eq!(
        decide_three(LifeCycleState::QuasiClosed, &replicas, LOST),
        []
    );
    let replicas = [replicas[0], replica(4, Quasi, 4)];
    assert_eq!(
        decide_three(LifeCycleState::Closed, &replicas, LOST),
        [close(1, true)]
    );
}

#[test]
fn a_single_replica_without_a_commit_closes_once_all_members_have_left() {
    let decide = |sequence_id, pipeline| {
        decide_three(
            LifeCycleState::QuasiClosed,
            &[replica(1, Quasi, sequence_id)],
            pipeline,
        )
    };
    assert_eq!(decide(0, LEFT), [close(1, true)]);
    assert_eq!((decide(0, LOST), decide(1, LEFT)), (vec![], vec![]));
}

#[test]
#[should_panic(expected = "could delete blocks")]
fn deleting_a_container_with_blocks_panics() {
    let closed = container(LifeCycleState::Closed, Redundancy::ONE);
    let action = ContainerView::to(LifeCycleState::Deleting, [].iter());
    action.assert_keeps_data(&closed, &[replica(1, Closed, 3)]);
}
