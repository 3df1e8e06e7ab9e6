//! Repair of under-replicated and over-replicated containers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ozone_common::clock::ManualClock;
use ozone_proto::hdds::NodeOperationalState::Decommissioning;
use ozone_proto::hdds::ReplicationFactor::One;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    BalancerConfig, GetBalancerRequest, ReplicaState, SetOperationalStateRequest,
    StartBalancerRequest,
};

use crate::support::datanode::{FakeDatanode, heartbeat_until, holders};
use crate::support::om::FakeOm;
use crate::support::server::{TIMEOUT, config, start, start_with};
use crate::support::setup::{closed_container, three_datanodes};

/// Executes the replication commands that the datanodes have received since the last call.
fn copy_replicas(datanodes: &mut [FakeDatanode], received: &mut [usize]) {
    let mut copies = Vec::new();
    for (datanode, received) in datanodes.iter().zip(received) {
        for body in &datanode.received[*received..] {
            if let Body::ReplicateContainer(copy) = body {
                let target = copy.target.as_ref().unwrap().uuid().to_owned();
                copies.push((target, datanode.containers[&copy.container_id].clone()));
            }
        }
        *received = datanode.received.len();
    }
    for (target, replica) in copies {
        let mut live = datanodes.iter_mut();
        let target = live.find(|datanode| datanode.uuid.to_string() == target);
        let target = target.expect("a live target");
        target.containers.insert(replica.container_id, replica);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_nothing_is_copied_before_datanodes_have_reported() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let server = start(&config).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;
    server.shutdown().await;

    let server = start(&config).await;
    let om = FakeOm::connect(&server).await;
    let mut late = datanodes.split_off(1);
    datanodes[0].reconnect(&server).await;
    // A spare datanode could take a copy at once.
    datanodes.push(FakeDatanode::new(&server, 4).await);
    datanodes[1].register().await;
    let serves = || async { om.allocate(One, 1, None).await.ok() };
    heartbeat_until("end of safe mode", &mut datanodes, serves).await;
    for _ in 0..20 {
        server.wait_ready().await.unwrap();
        datanodes[0].heartbeat().await;
    }
    for datanode in &mut late {
        datanode.reconnect(&server).await;
        datanode.heartbeat().await;
    }
    datanodes[0].heartbeat().await;
    let copies = datanodes[0].received.iter();
    let copies = copies.filter(|body| matches!(body, Body::ReplicateContainer(_)));
    assert_eq!(
        copies.count(),
        0,
        "container {container} has three replicas"
    );
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_replica_is_replaced_and_surplus_replica_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(1_771_013_425_196));
    let short_timeouts = [
        ("ozone.scm.stale.node.interval", "30s"),
        ("ozone.scm.dead.node.interval", "60s"),
    ];
    let config = config(dir.path()).with(short_timeouts).unwrap();
    let server = start_with(&config, clock.clone()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;

    // One datanode stops sending heartbeats, and a spare registers.
    let mut lost = datanodes.remove(0);
    datanodes.push(FakeDatanode::new(&server, 4).await);
    datanodes.last_mut().unwrap().register().await;
    let mut received = vec![0; 3];
    let deadline = Instant::now() + Duration::from_secs(60);
    while holders(&datanodes, container) < 3 {
        assert!(Instant::now() < deadline, "no replication was scheduled");
        // SCM would treat one large step as a pause of its own process.
        clock.advance(Duration::from_secs(2));
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
        copy_replicas(&mut datanodes, &mut received);
    }
    // The lost datanode returns, so the container is over-replicated.
    lost.register().await;
    datanodes.push(lost);
    assert_eq!(holders(&datanodes, container), 4);
    while holders(&datanodes, container) > 3 {
        assert!(
            Instant::now() < deadline,
            "the surplus replica was not deleted"
        );
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
    }
    for datanode in &mut datanodes {
        datanode.heartbeat().await;
    }
    assert_eq!(
        holders(&datanodes, container),
        3,
        "too many replicas deleted"
    );
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_over_the_datanode_limit_do_not_wait_for_the_next_sweep() {
    const CONTAINERS: usize = 6;
    let dir = tempfile::tempdir().unwrap();
    let settings = [
        ("hdds.scm.replication.datanode.replication.limit", "1"),
        ("hdds.scm.replication.thread.interval", "1d"),
    ];
    let server = start(&config(dir.path()).with(settings).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    for _ in 0..CONTAINERS {
        closed_container(&om, &mut datanodes).await;
    }

    // One datanode loses its replicas. Each of the other two can copy one at a time.
    datanodes[0].containers.clear();
    let mut received = vec![0; 3];
    let deadline = Instant::now() + TIMEOUT;
    while datanodes[0].containers.len() < CONTAINERS {
        let repaired = datanodes[0].containers.len();
        assert!(
            Instant::now() < deadline,
            "repair stalled after {repaired} containers"
        );
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
        copy_replicas(&mut datanodes, &mut received);
        assert!(
            datanodes[0].containers.len() <= repaired + 2,
            "the limit was exceeded"
        );
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_copies_are_retried_and_do_not_block_other_containers() {
    let dir = tempfile::tempdir().unwrap();
    let settings = [("hdds.scm.replication.datanode.replication.limit", "1")];
    let server = start(&config(dir.path()).with(settings).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let mut containers = Vec::new();
    for _ in 0..4 {
        containers.push(closed_container(&om, &mut datanodes).await);
    }
    datanodes[0].containers.clear();
    datanodes
        .iter_mut()
        .for_each(|datanode| datanode.fail_copies = true);

    let attempts = |datanodes: &[FakeDatanode], id| {
        let commands = datanodes.iter().flat_map(|datanode| &datanode.received);
        commands
            .filter(
                |body| matches!(body, Body::ReplicateContainer(copy) if copy.container_id == id),
            )
            .count()
    };
    let deadline = Instant::now() + TIMEOUT;
    // There are two sources, so the third attempt repeats a failed copy.
    while containers.iter().any(|id| attempts(&datanodes, *id) < 3) {
        assert!(Instant::now() < deadline, "repair has stalled");
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_source_falls_silent_gets_another_source() {
    let dir = tempfile::tempdir().unwrap();
    let settings = [("hdds.heartbeat.interval", "100ms")];
    let server = start(&config(dir.path()).with(settings).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;
    // The lowest id is the first choice.
    datanodes.remove(0);
    datanodes[1].containers.clear();
    let (mut received, deadline) = ([0; 2], Instant::now() + TIMEOUT);
    while holders(&datanodes, container) < 2 {
        assert!(Instant::now() < deadline, "repair has stalled");
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
        copy_replicas(&mut datanodes, &mut received);
    }
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_balancer_plans_no_move_to_a_silent_datanode_long_before_it_is_stale() {
    let dir = tempfile::tempdir().unwrap();
    let settings = [
        ("hdds.heartbeat.interval", "100ms"),
        ("ozone.scm.stale.node.interval", "1h"),
        ("ozone.scm.dead.node.interval", "2h"),
    ];
    let server = start(&config(dir.path()).with(settings).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    closed_container(&om, &mut datanodes).await;
    let mut large = FakeDatanode::new(&server, 4).await;
    large.register().await;
    large.disks = large.registration().storage;
    (large.disks[0].capacity, large.disks[0].remaining) = (1 << 40, 1 << 40);
    datanodes.push(large);
    let request = StartBalancerRequest {
        config: Some(BalancerConfig {
            max_datanodes_percent: 100,
            max_bytes: 1 << 30,
            max_bytes_entering: 1 << 30,
            max_bytes_leaving: 1 << 30,
            move_timeout_ms: 1,
            ..BalancerConfig::default()
        }),
        dry_run: true,
    };
    for (running, moves) in [(4, 1), (3, 0), (4, 1)] {
        let planned = || async {
            let plan = om.admin().start_balancer(request.clone()).await.unwrap();
            (plan.into_inner().moves.len() == moves).then_some(())
        };
        heartbeat_until("plan", &mut datanodes[..running], planned).await;
    }
    server.shutdown().await;
}

/// Returns the first command to copy `container`: the position of its source, and whether it yields.
fn copy_of(datanodes: &[FakeDatanode], container: i64) -> Option<(usize, bool)> {
    datanodes.iter().enumerate().find_map(|(at, datanode)| {
        datanode.received.iter().find_map(|body| match body {
            Body::ReplicateContainer(copy) if copy.container_id == container => {
                Some((at, copy.yields))
            }
            _ => None,
        })
    })
}

async fn await_copy(datanodes: &mut [FakeDatanode], container: i64) -> (usize, bool) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        for datanode in datanodes.iter_mut() {
            datanode.heartbeat().await;
        }
        if let Some(found) = copy_of(datanodes, container) {
            return found;
        }
        assert!(Instant::now() < deadline, "{container} is not copied");
    }
}

/// Closes three containers. The datanodes then execute no more commands.
async fn three_containers(om: &FakeOm, datanodes: &mut [FakeDatanode]) -> Vec<i64> {
    let mut containers = Vec::new();
    for _ in 0..3 {
        containers.push(closed_container(om, datanodes).await);
    }
    for datanode in datanodes {
        for replica in datanode.containers.values_mut() {
            replica.state = ReplicaState::ReplicaClosed as i32;
        }
        datanode.heartbeat().await;
        datanode.ignore_commands = true;
    }
    containers
}

fn one_move(source: &FakeDatanode, target: &FakeDatanode) -> StartBalancerRequest {
    StartBalancerRequest {
        config: Some(BalancerConfig {
            iterations: 1,
            max_datanodes_percent: 100,
            max_bytes: 1000,
            max_bytes_entering: 1000,
            max_bytes_leaving: 1000,
            move_timeout_ms: 3_600_000,
            included: [source, target].map(|it| it.uuid.to_string()).into(),
            ..BalancerConfig::default()
        }),
        dry_run: false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_waits_for_the_repairs_of_its_datanodes_and_counts_as_remaining() {
    let dir = tempfile::tempdir().unwrap();
    // One task takes a quarter of the slots.
    let settings = [("hdds.scm.replication.datanode.replication.limit", "4")];
    let server = start(&config(dir.path()).with(settings).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let mut containers = three_containers(&om, &mut datanodes).await;
    let lost = containers.remove(0);
    datanodes[0].containers.remove(&lost);
    let (source, yields) = await_copy(&mut datanodes, lost).await;
    assert!(!yields);

    datanodes.push(FakeDatanode::new(&server, 4).await);
    datanodes[3].register().await;
    let request = one_move(&datanodes[source], &datanodes[3]);
    om.admin().start_balancer(request).await.unwrap();
    let status = || async {
        let reply = om.admin().get_balancer(GetBalancerRequest {}).await;
        reply.unwrap().into_inner()
    };
    let planned = || async { status().await.moves.first().map(|it| it.container_id) };
    let moving = heartbeat_until("plan", &mut datanodes, planned).await;
    // A repair that arises after the plan starts before the move.
    let later = containers.into_iter().find(|it| *it != moving).unwrap();
    datanodes[0].containers.remove(&later);
    assert!(!await_copy(&mut datanodes, later).await.1);
    assert_eq!(copy_of(&datanodes, moving), None);
    assert_eq!(status().await.remaining_bytes, 1000);

    for datanode in &mut datanodes {
        datanode.ignore_commands = false;
    }
    let mut received = [0; 4];
    copy_replicas(&mut datanodes, &mut received);
    assert_eq!(await_copy(&mut datanodes, moving).await, (source, true));
    copy_replicas(&mut datanodes, &mut received);
    let moved = || async { (status().await.run?.moved_bytes == 1000).then_some(()) };
    heartbeat_until("move", &mut datanodes, moved).await;
    assert_eq!(status().await.remaining_bytes, 0);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_overtakes_the_running_move_of_its_container_and_keeps_three_replicas() {
    let dir = tempfile::tempdir().unwrap();
    let settings = [("hdds.scm.replication.event.timeout", "1h")];
    let server = start(&config(dir.path()).with(settings).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    three_containers(&om, &mut datanodes).await;
    datanodes.push(FakeDatanode::new(&server, 4).await);
    datanodes[3].register().await;
    let request = one_move(&datanodes[0], &datanodes[3]);
    om.admin().start_balancer(request).await.unwrap();
    let status = || async {
        let reply = om.admin().get_balancer(GetBalancerRequest {}).await;
        reply.unwrap().into_inner()
    };
    let planned = || async { status().await.moves.first().map(|it| it.container_id) };
    let moving = heartbeat_until("plan", &mut datanodes, planned).await;
    assert_eq!(await_copy(&mut datanodes, moving).await, (0, true));

    // The copy of the move never ends.
    datanodes[0].received.clear();
    datanodes[1].containers.remove(&moving);
    assert!(!await_copy(&mut datanodes, moving).await.1);

    for datanode in &mut datanodes {
        datanode.ignore_commands = false;
    }
    let (mut received, deadline) = ([0; 4], Instant::now() + TIMEOUT);
    while status().await.run.unwrap().iterations == 0 {
        copy_replicas(&mut datanodes, &mut received);
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
        assert!(holders(&datanodes, moving) >= 3);
        assert!(Instant::now() < deadline, "the move does not end");
    }
    assert_eq!(holders(&datanodes, moving), 3);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decommission_needs_space_on_a_datanode_without_the_replica() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    closed_container(&om, &mut datanodes).await;
    let mut small = FakeDatanode::new(&server, 4).await;
    small.register().await;
    small.disks = small.registration().storage;
    // The replica has 1000 bytes.
    for (remaining, force, is_refused) in
        [(999, false, true), (999, true, false), (1000, false, false)]
    {
        (small.disks[0].capacity, small.disks[0].remaining) = (4000, remaining);
        small.heartbeat().await;
        let request = SetOperationalStateRequest {
            datanodes: vec![datanodes[0].uuid.to_string()],
            state: Decommissioning as i32,
            force,
            dry_run: true,
            ..SetOperationalStateRequest::default()
        };
        match om.admin().set_operational_state(request).await {
            Ok(_) => assert!(!is_refused),
            Err(error) => assert!(
                is_refused && error.message().contains("Insufficient space"),
                "{error}"
            ),
        }
    }
    server.shutdown().await;
}
