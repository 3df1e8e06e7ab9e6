//! Applies random changes to the mount and to a local directory. The trees must match on this mount, on a second mount,
//! and after a restart.

use std::{fs, io};

use ozone_tests::content::{number, rng};
use ozone_tests::tree::{Change, compare};
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;

#[test]
fn random_tree_changes_match_a_local_directory_on_all_mounts() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let here = cluster.bucket("vol", "bucket");
    let second = cluster.mount_again();
    let there = second.path().join("vol/bucket");
    let local = cluster.scratch().join("local");
    fs::create_dir(&local).unwrap();
    let mut rng = rng();
    for step in 0..number("STEPS", 1500) {
        let change = Change::random(&mut rng);
        let (expected, found) = (change.apply(&local), change.apply(&here));
        let kind = |result: &io::Result<()>| result.as_ref().err().map(io::Error::raw_os_error);
        let what = format!(
            "step {step}: {} {:?} {:?}",
            change.kind, change.path, change.other
        );
        assert_eq!(kind(&expected), kind(&found), "{what}");
        // Compare rarely, so that the mount buffers changes under its delegation for long stretches.
        match rng.random_range(0..400) {
            0 => compare(&local, &there, &format!("{what}, there")),
            1 => compare(&local, &here, &format!("{what}, here")),
            2 => {
                cluster.await_delegation(&here);
            }
            _ => {}
        }
    }
    compare(&local, &there, "at the end, there");
    compare(&local, &here, "at the end, here");
    drop(second);
    cluster.stop();
    cluster.restart();
    compare(&local, &here, "after a restart");
}
