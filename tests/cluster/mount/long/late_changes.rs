//! The long tests of [`crate::late_changes`].

use ozone_tests::Cluster;
use ozone_tests::cluster::SecondMount;
use serde_json::Value;

use crate::late_changes::{Outage, State, conflicts_become_recovered_files, files};

fn all_changes_arrive(layout: &str) {
    let expected = files([
        ("small", "late"),
        ("upload", "large"),
        ("taken", "late"),
        ("edited", "late"),
        ("contested", "late"),
        ("consumed", "late"),
        ("replaced", "late"),
        ("_SUCCESS", ""),
    ]);
    assert_eq!(
        Outage::begin(layout, "None", |_, _| ()).end(),
        (expected, true)
    );
}

#[test]
fn without_a_conflict_an_eviction_loses_no_closed_file() {
    all_changes_arrive("fso");
}

#[test]
fn without_a_conflict_an_eviction_loses_no_closed_object() {
    all_changes_arrive("obs");
}

#[test]
fn objects_that_conflict_are_recovered() {
    conflicts_become_recovered_files("obs");
}

fn only_recovered_files() -> State {
    files([
        ("edited", "old"),
        ("contested", "old"),
        ("consumed", "old"),
        (".consumed.recovered-", "late"),
        ("removed", "old"),
        ("replaced", "old"),
        (".small.recovered-", "late"),
        (".upload.recovered-", "large"),
        (".taken.recovered-", "late"),
        (".edited.recovered-", "late"),
        (".contested.recovered-", "late"),
        (".replaced.recovered-", "late"),
    ])
}

#[test]
fn changes_under_a_lost_lock_become_recovered_files() {
    let outage = Outage::begin(
        "fso",
        "start() or lock('flock', 'write', wait=True)",
        |_, _| (),
    );
    assert_eq!(outage.end(), (only_recovered_files(), false));
}

#[test]
fn changes_of_a_mount_that_an_operator_has_evicted_become_recovered_files() {
    let evict = |cluster: &Cluster, mount: &SecondMount| {
        let listing = cluster.ozone(&["client", "list", "--json"]).stdout;
        let listing: Value = serde_json::from_slice(&listing).unwrap();
        let place = mount.path().to_str().unwrap();
        let mut sessions = listing["sessions"].as_array().unwrap().iter();
        let found = sessions.find(|it| it.to_string().contains(place)).unwrap();
        let evicted = cluster.ozone(&["client", "evict", &found["session"].to_string()]);
        assert!(evicted.status.success());
    };
    let outage = Outage::begin("fso", "None", evict);
    assert_eq!(outage.end(), (only_recovered_files(), false));
}
