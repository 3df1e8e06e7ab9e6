//! Restore, failover and failback.

use ozone_tests::shell::run;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;

use super::{MOVES, RUN, mirrored};
use crate::mirrors::{
    PATIENCE, assert_equal, assert_refused, command, exiting_with, interrupt, mirror, script,
    snapshots, without_history,
};

const FAILBACK: &str = "failback vol/target vol/source";

#[test]
fn a_failover_undoes_a_partial_round_and_a_failback_returns_the_changes() {
    let (cluster, source, target) = mirrored();
    let complete = capture(&source);
    script(&source, &format!("{MOVES}; chmod 751 .; seq 999 >unsent"));
    interrupt(&cluster, RUN, &target.join("unsent"));
    mirror(&cluster, "failover vol/target");
    assert_same(&complete, &capture(&target), "after the failover");

    script(
        &target,
        "seq 999 >a/late; mv a/b moved; echo more >>link; rm two",
    );
    let expected = capture(&target);
    assert_refused(&cluster, RUN, "diverged");
    assert_refused(&cluster, FAILBACK, "--discard-changes");
    script(&source, "echo >writable");
    let discarded = capture(&source);

    interrupt(
        &cluster,
        &format!("{FAILBACK} --discard-changes"),
        &source.join("a/late"),
    );
    assert!(mirror(&cluster, FAILBACK)["bytes"].as_u64().unwrap() < 5000);
    assert_same(&expected, &capture(&source), "after the failback");
    let undo = snapshots(&source)
        .into_iter()
        .find(|it| !it.starts_with("mirror-"))
        .unwrap();
    assert_same(
        &discarded,
        &capture(&source.join(".snapshot").join(undo)),
        "in the kept snapshot",
    );
    exiting_with(0, &cluster, FAILBACK);

    script(&target, "touch x 2>&1 | grep Read-only");
    script(&source, "echo >again; mv moved a/back");
    assert_eq!(mirror(&cluster, RUN)["bytes"], 1);
    assert_equal(&source, &target, "after the next round");
    assert_eq!(
        (
            snapshots(&source).len(),
            without_history(&cluster, &target).len()
        ),
        (2, 1)
    );
}

#[test]
fn a_lost_source_is_restored_or_replaced() {
    let (cluster, source, target) = mirrored();
    let [copy, heir] = ["copy", "heir"].map(|name| source.with_file_name(name));
    let (restore, first) = ("restore vol/target vol/copy", capture(&source));
    interrupt(&cluster, restore, &copy.join("one"));
    assert_refused(&cluster, "failover vol/copy", "--force");
    script(&source, MOVES);
    mirror(&cluster, RUN);
    mirror(&cluster, restore);
    assert_same(&first, &capture(&copy), "after the restore");
    script(&copy, "echo >writable");
    assert_refused(&cluster, "failback vol/copy vol/source", "not the target");

    mirror(&cluster, "failover vol/target");
    assert_refused(&cluster, "failback vol/target vol/copy", "other data");
    mirror(&cluster, "failback vol/target vol/heir");
    assert_equal(&source, &heir, "after the failback");
    script(&heir, "echo >again");
    assert_eq!(mirror(&cluster, "run vol/heir vol/target")["bytes"], 1);
    assert_equal(&heir, &target, "after the next round");
    assert_eq!(without_history(&cluster, &target).len(), 1);
}

#[test]
fn a_failback_refuses_to_lose_the_new_rights_of_the_root() {
    let (cluster, source, target) = mirrored();
    mirror(&cluster, "failover vol/target");
    script(&source, "chmod 700 .");
    assert_refused(&cluster, FAILBACK, "--discard-changes");
    assert_eq!(run(&source, "stat", &["-c%a", "."]), "700\n");
    mirror(&cluster, &format!("{FAILBACK} --discard-changes"));
    assert_equal(&target, &source, "after the failback");
    script(&source, "stat -c%a .snapshot/before-* | grep 700");
}

#[test]
fn a_restore_can_be_repeated_until_it_has_released_all_its_holds() {
    let (cluster, source, target) = mirrored();
    let copy = source.with_file_name("copy");
    let (restore, first) = ("restore vol/target vol/copy", capture(&source));
    interrupt(&cluster, restore, &copy.join("one"));
    let listed = cluster.sh("snapshot list vol/target");
    let hold = listed
        .split('"')
        .find(|it| it.starts_with("mirror-restore:"));
    script(&source, MOVES);
    let round = mirror(&cluster, &format!("{RUN} --keep-for 0s"));
    // The date makes the command fail after its copy, when the snapshot of that copy is gone.
    let (newer, hold) = (round["snapshot"].as_str().unwrap(), hold.unwrap());
    cluster.sh(&format!(
        "snapshot hold vol/target {newer} --name {hold} --for 4s"
    ));
    wait_for(PATIENCE, || {
        let output = command(&cluster, restore).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.success() || errors.contains("dated hold"),
            "{errors}"
        );
        output.status.success().then_some(()).ok_or(errors)
    });
    assert_same(&first, &capture(&copy), "after the restore");
    script(&copy, "echo >writable");
    assert_eq!(snapshots(&target), [newer]);
    assert!(!cluster.sh("snapshot list vol/target").contains(hold));
}
