//! Datanodes that are silent, dead, or needed.

use nix::sys::signal::Signal;
use ozone_tests::{Daemon, Daemons};
use serde_json::Value;

use crate::fixture::{datanode, impatient, options, start, store_key};

/// Returns the id of the first datanode or pipeline.
fn first_id(cluster: &Daemons, kind: &str) -> String {
    let list: Value =
        serde_json::from_str(&cluster.succeed(&["admin", kind, "list", "--json"])).unwrap();
    let id = &list[0]["id"];
    id.as_str()
        .or(id["id"].as_str())
        .unwrap_or_else(|| panic!("{list}"))
        .to_owned()
}

#[test]
fn a_paused_datanode_is_silent_long_before_scm_acts() {
    let cluster = start(options(1));
    let doctor = cluster.doctor();
    cluster.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    doctor.finds(
        "datanode_silent",
        &[&datanode(&cluster, 1), "no heartbeat", "paused"],
    );
    doctor.finds("no_pipeline", &["needs 1 datanode", "has 0 in service"]);
    cluster.signal(Daemon::Datanode(1), Signal::SIGCONT);
    doctor.clears("datanode_silent");
}

#[test]
fn a_dead_datanode_is_given_up_by_the_named_command() {
    let mut cluster = start(impatient(2));
    let doctor = cluster.doctor();
    cluster.kill9(Daemon::Datanode(2));
    let found = doctor.finds("datanode_dead", &[&datanode(&cluster, 2), "no heartbeat"]);
    doctor.clears("datanode_silent");
    doctor.cures(&found);
}

#[test]
fn the_drain_of_the_only_datanode_is_blocked_until_it_is_taken_back() {
    let cluster = start(options(1));
    let doctor = cluster.doctor();
    store_key(&cluster);
    cluster.succeed(&[
        "admin",
        "datanode",
        "decommission",
        "--force",
        &first_id(&cluster, "datanode"),
    ]);
    let found = doctor.finds(
        "drain_blocked",
        &[&datanode(&cluster, 1), "Too few other datanodes"],
    );
    doctor.cures(&found);
}

#[test]
fn a_deactivated_pipeline_leaves_none_for_new_data() {
    let cluster = start(options(1));
    let doctor = cluster.doctor();
    store_key(&cluster);
    let id = first_id(&cluster, "pipeline");
    cluster.succeed(&["admin", "pipeline", "deactivate", &id]);
    let found = doctor.finds("no_pipeline", &["deactivated"]);
    assert!(doctor.follow(&found).contains(&id));
    cluster.succeed(&["admin", "pipeline", "activate", &id]);
    doctor.clears("no_pipeline");
}

#[test]
fn datanodes_on_one_host_are_a_warning_unless_it_is_loopback() {
    let mut cluster = start(impatient(2));
    let mut rename = |host| {
        for node in [1, 2] {
            cluster.set_datanode_property(node, "hdds.datanode.hostname", host);
            cluster.stop(Daemon::Datanode(node));
            cluster.start_one(Daemon::Datanode(node));
        }
        cluster.doctor()
    };
    let found = rename("twins.localhost").finds("shared_host", &["2 datanodes", "twins"]);
    assert_eq!(found.severity, "warning");
    rename("127.0.0.1").clears("shared_host");
}

#[test]
fn a_sole_om_or_scm_is_a_warning_once_datanodes_run_on_three_hosts() {
    let mut cluster = start(impatient(3));
    for node in 1..=3 {
        cluster.doctor().clears("few_members");
        cluster.set_datanode_property(
            node,
            "hdds.datanode.hostname",
            &format!("host{node}.localhost"),
        );
        cluster.set_datanode_property(node, "ozone.machine", &format!("host{node}"));
        cluster.stop(Daemon::Datanode(node));
        cluster.start_one(Daemon::Datanode(node));
    }
    for problem in ["OM service has only 1", "SCM service has only 1"] {
        assert_eq!(
            cluster.doctor().finds("few_members", &[problem]).severity,
            "warning"
        );
    }
    // The names need not resolve, so fsck could not reach the datanodes.
    cluster.stop_all();
}
