//! Containers that lose copies.

use ozone_tests::blocks::BlockLocation;
use ozone_tests::corrupt::flip;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

use crate::fixture::{KEY, TIMEOUT, datanode, impatient, options, start, store_key};

/// Starts a cluster with one key in a closed container. Returns the end of a list of containers that has it.
fn with_closed_container(options: DaemonOptions) -> (Daemons, String) {
    let cluster = start(options);
    store_key(&cluster);
    let json = |args: &[&str]| serde_json::from_str::<Value>(&cluster.succeed(args)).unwrap();
    let id = json(&["sh", "key", "info", KEY])["ozoneKeyLocations"][0]["containerID"].to_string();
    // A starved machine may have closed it already.
    cluster.ozone(&["admin", "container", "close", &id]);
    wait_for(TIMEOUT, || {
        match json(&["admin", "container", "info", &id, "--json"]) {
            info if info["containerInfo"]["state"] == "CLOSED" => Ok(()),
            info => Err(info.to_string()),
        }
    });
    (cluster, format!("{id})"))
}

#[test]
fn the_container_of_a_dead_datanode_is_missing_until_it_returns() {
    let (mut cluster, container) = with_closed_container(impatient(1));
    let doctor = cluster.doctor();
    cluster.kill9(Daemon::Datanode(1));
    let found = doctor.finds("containers_missing", &[&container, &datanode(&cluster, 1)]);
    assert_eq!(found.severity, "critical");
    doctor.follow(&found);
    cluster.start_one(Daemon::Datanode(1));
    doctor.clears("containers_missing");
}

#[test]
fn a_dead_datanode_of_three_leaves_too_few_copies() {
    let (mut cluster, container) = with_closed_container(impatient(3));
    let doctor = cluster.doctor();
    cluster.kill9(Daemon::Datanode(3));
    doctor.follow(&doctor.finds("under_replicated", &[&container, &datanode(&cluster, 3)]));
    cluster.start_one(Daemon::Datanode(3));
    doctor.clears("under_replicated");
}

#[test]
fn a_flipped_byte_in_the_only_copy_is_named_after_a_read() {
    let (mut cluster, container) = with_closed_container(options(1));
    let doctor = cluster.doctor();
    let blocks = BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", KEY]));
    flip(&blocks[0].file(&cluster.data_dir(1)).unwrap(), 100);
    assert!(!cluster.ozone(&["sh", "key", "cat", KEY]).status.success());
    doctor.follow(&doctor.finds("containers_damaged", &[&container, "checksums"]));
    cluster.kill9(Daemon::Datanode(1));
}
