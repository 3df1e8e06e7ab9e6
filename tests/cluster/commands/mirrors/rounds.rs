//! The transfers and refusals of rounds.

use std::fs;

use nix::errno::Errno;
use ozone_tests::shell::errno;

use super::*;

#[test]
fn only_its_own_mirror_changes_a_target() {
    let (cluster, source, target) = mirrored_on(Cluster::shared());
    let vol = cluster.volume();
    let round = run_line(&vol);
    assert_eq!(errno(fs::write(target.join("new"), "x")), Errno::EROFS);
    assert_eq!(
        errno(fs::OpenOptions::new().append(true).open(target.join("two"))),
        Errno::EROFS
    );
    script(
        &target,
        "for c in 'rm one' 'mv one x' 'chmod 700 .' 'chmod 700 a' 'mkdir x'; do $c 2>&1 | grep Read-only; done",
    );
    let base = snapshots(&target).remove(0);
    for line in [
        &format!("key rename {vol}/target one x"),
        &format!("snapshot restore {vol}/target {base}"),
    ] {
        assert!(
            cluster.sh_refused(line).contains("read-only mirror"),
            "{line}"
        );
    }

    let other = cluster.bucket(&vol, "other");
    script(&other, "echo own >file");
    let before = capture(&other);
    assert_refused(
        &cluster,
        &format!("run {vol}/source {vol}/other"),
        "other data",
    );
    assert_refused(
        &cluster,
        &format!("restore {vol}/target {vol}/other"),
        "other data",
    );
    assert_refused(
        &cluster,
        &format!("run {vol}/other {vol}/target"),
        "other data",
    );
    assert_same(&before, &capture(&other), "after the refusals");
    assert_eq!((snapshots(&other).len(), snapshots(&source).len()), (0, 1));

    // Another snapshot of the same name is no base.
    delete_held(&cluster, "source", &base);
    cluster.sh(&format!("snapshot create {vol}/source {base}"));
    assert_eq!(mirror(&cluster, &round)["bytes"], 0);
    assert!(snapshots(&target).contains(&format!("kept-{base}")));
    assert_equal(&source, &target, "after the refusals");
}

pub(crate) fn delete_held(cluster: &Cluster, bucket: &str, name: &str) {
    let (vol, id) = (cluster.volume(), name.split('-').nth(1).unwrap());
    cluster.sh(&format!(
        "snapshot release {vol}/{bucket} {name} --name mirror:{id}"
    ));
    cluster.sh(&format!("snapshot delete {vol}/{bucket} {name}"));
}

#[test]
fn a_round_continues_after_a_refused_failover() {
    let (cluster, source, target) = mirrored_on(Cluster::shared());
    let vol = cluster.volume();
    let round = run_line(&vol);
    script(&source, "seq 999 >new");
    interrupt(&cluster, &round, &target.join("new"));
    delete_held(&cluster, "target", &snapshots(&target)[0]);
    assert_refused(
        &cluster,
        &format!("failover {vol}/target"),
        "run its mirror",
    );
    mirror(&cluster, &round);
    assert_equal(&source, &target, "after the round");
}
