//! The long tests of [`crate::mirrors::rounds`].

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::cluster::{EVICTION_MESSAGE, EVICTION_TIMEOUT, Paused};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::signal::kill;
use ozone_tests::wait::outlast;

use ozone_tests::shell::run;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use super::{MIB, MOVES, RUN, await_size, mirrored};
use crate::mirrors::rounds::delete_held;
use crate::mirrors::{
    PATIENCE, TREE, assert_equal, assert_refused, exiting_with, interrupt, mirror, mirrored_on,
    run_line, script, site_of, snapshots, start_until, without_history,
};

#[test]
fn rounds_between_secure_clusters_send_only_changes() {
    let [near, far] = [(); 2].map(|()| {
        Cluster::start(ClusterOptions {
            sets: vec!["ozone.security.enabled=true".into()],
            ..Default::default()
        })
    });
    let (source, target) = (
        near.bucket("vol", "source"),
        far.mountpoint().join("vol/target"),
    );
    let round = |when| {
        let figures = mirror(&near, &format!("{RUN} --to-conf {}", site_of(&far)));
        let name = figures["snapshot"].as_str().unwrap();
        assert_equal(&source, &target, when);
        assert_equal(&source, &target.join(".snapshot").join(name), when);
        assert_eq!(
            [snapshots(&source), without_history(&far, &target)],
            [[name]; 2]
        );
        figures["bytes"].as_u64().unwrap()
    };
    script(&source, TREE);
    write_durably(&source.join("large"), &bytes(1, 6 * MIB)).unwrap();
    assert!(
        round("after the first round") < 7 * MIB as u64,
        "holes are sent"
    );

    script(&source, MOVES);
    assert_eq!(round("after moves"), 0);

    script(
        &source,
        "mv large moved; dd if=/dev/urandom of=moved bs=1M seek=1 count=1 conv=notrunc,fsync
        fallocate -p -o 3M -l 1M moved; truncate -s 5M moved; echo more >>link; : >two",
    );
    assert!(round("after writes") < 2 * MIB as u64);
    assert_eq!(round("without changes"), 0);

    // The owner of a bucket must not plant set-uid files.
    far.succeed(&["sh", "volume", "create", "--user", "games", "own"]);
    let certificate = far.scratch().join("games.pem").display().to_string();
    far.succeed(&["admin", "cert", "client", "games", &certificate]);
    far.succeed(&["sh", "bucket", "create", "--user", "games", "own/target"]);
    let login = format!("--set ozone.security.client.certificate.file={certificate}");
    for bucket in ["target", "missing"] {
        let line = format!(
            "run vol/source own/{bucket} {login} --from-conf {}",
            site_of(&near)
        );
        assert_refused(&far, &line, "administrator");
    }
    assert!(
        !far.succeed(&["sh", "bucket", "list", "own"])
            .contains("missing")
    );
    assert_eq!(snapshots(&source).len(), 1);
}

#[test]
fn a_killed_round_continues_inside_its_file() {
    let (cluster, source, target) = mirrored();
    let (base, before) = (snapshots(&target).remove(0), capture(&source));
    script(&source, MOVES);
    write_durably(&source.join("large"), &bytes(2, 24 * MIB)).unwrap();
    drop(start_until(
        &cluster,
        &format!("{RUN} --bandwidth 400KiB"),
        &target.join("large"),
        1,
    ));
    assert_eq!(mirror(&cluster, "status vol/target")["snapshot"], *base);
    assert_same(
        &before,
        &capture(&target.join(".snapshot").join(&base)),
        "during a round",
    );
    assert!(
        cluster
            .sh_refused("snapshot create vol/target half")
            .contains("part of a round")
    );
    cluster.sh("snapshot schedule set vol/target --every 1s --keep 100");

    assert!(mirror(&cluster, RUN)["bytes"].as_u64().unwrap() < 24 * MIB as u64);
    assert_equal(&source, &target, "after the second attempt");
    let scheduled = wait_for(PATIENCE, || {
        snapshots(&target)
            .into_iter()
            .find(|it| it.starts_with("auto-"))
            .ok_or("no scheduled snapshot".into())
    });
    assert_equal(
        &source,
        &target.join(".snapshot").join(scheduled),
        "in the first scheduled snapshot",
    );
}

#[test]
fn a_round_whose_snapshot_is_deleted_is_undone() {
    let (cluster, source, target) = mirrored();
    script(&source, &format!("{MOVES}; seq 999 >new"));
    interrupt(&cluster, RUN, &target.join("new"));
    delete_held(&cluster, "source", &snapshots(&source)[1]);
    script(&source, "mv new newer");
    mirror(&cluster, RUN);
    let mut kept = snapshots(&target);
    kept.retain(|it| !it.starts_with("mirror-"));
    assert_eq!(kept.len(), 1, "{kept:?}");
    let part = target.join(".snapshot").join(&kept[0]);
    assert!(
        part.join("empty").is_dir(),
        "the snapshot has the partial round"
    );
    assert_equal(&source, &target, "after the next round");
}

#[test]
fn a_paused_mirror_changes_nothing_after_another_has_taken_over() {
    let (cluster, source, target) = mirrored();
    write_durably(&source.join("large"), &bytes(3, 24 * MIB)).unwrap();
    let mut paused = start_until(
        &cluster,
        &format!("{RUN} --bandwidth 400KiB"),
        &target.join("large"),
        0,
    );
    let process = Pid::from_raw(paused.0.id().cast_signed());
    kill(process, Signal::SIGSTOP).unwrap();
    script(&source, "echo short >large");
    assert_eq!(exiting_with(0, &cluster, RUN).len(), 2);
    kill(process, Signal::SIGCONT).unwrap();
    assert!(!paused.0.wait().unwrap().success());
    assert_equal(&source, &target, "after the pause");
    assert_eq!(mirror(&cluster, RUN)["bytes"], 0);
}

#[test]
fn a_continuous_mirror_evicts_no_silent_mount() {
    let cluster = Cluster::start(ClusterOptions::single_replica().evicting_after(EVICTION_TIMEOUT));
    script(&cluster.bucket("vol", "source"), "echo >first");
    let target = cluster.mountpoint().join("vol/target");
    let running = start_until(
        &cluster,
        &format!("{RUN} --every 200ms"),
        &target.join("first"),
        1,
    );
    let laptop = cluster.mount_again();
    let dir = laptop.path().join("vol/source/dir");
    let between_rounds = Paused::new(running.0.id());
    std::fs::create_dir(&dir).unwrap();
    cluster.await_delegation(&dir);
    std::fs::write(dir.join("unsent"), "kept").unwrap();
    let asleep = Paused::new(laptop.pid());
    drop(between_rounds);
    outlast(EVICTION_TIMEOUT * 2, || ());
    drop(asleep);
    assert!(!cluster.log().contains(EVICTION_MESSAGE));
    await_size(&target.join("dir/unsent"), 4);
}

#[test]
fn a_continuous_mirror_outlives_a_restart_and_ends_with_a_failover() {
    let (mut cluster, source, target) = mirrored();
    script(&source, "echo >first");
    let mut running = start_until(
        &cluster,
        &format!("{RUN} --every 200ms"),
        &target.join("first"),
        1,
    );
    cluster.kill9();
    cluster.restart();
    script(&source, "echo >second");
    await_size(&target.join("second"), 1);
    mirror(&cluster, "failover vol/target");
    let ended = wait_for(PATIENCE, || {
        running
            .0
            .try_wait()
            .unwrap()
            .ok_or("the mirror runs".into())
    });
    assert!(!ended.success());
    assert_eq!(
        mirror(&cluster, "status vol/target")["phase"],
        "FAILED_OVER"
    );
}

#[test]
fn the_requests_of_a_round_do_not_grow_with_the_bucket() {
    let (cluster, source, target) = mirrored();
    let requests = || {
        ["Receive", "ListChanges", "GetExtents", "Lookup", "ReadDir"]
            .map(|it| cluster.om_requests(it))
    };
    let round = || {
        // The snapshot ends the mount's own requests.
        cluster.sh("snapshot create vol/source");
        let (before, figures) = (requests(), mirror(&cluster, RUN));
        println!("{figures}: from {before:?} to {:?}", requests());
        requests().iter().sum::<u64>() - before.iter().sum::<u64>()
    };
    script(
        &source,
        "for d in $(seq 50); do mkdir d$d; for n in $(seq 100); do echo $n >d$d/$n; done; done",
    );
    assert!(round() < 500);
    script(
        &source,
        "for d in $(seq 50); do echo more >>d$d/1; echo more >>d$d/2; done",
    );
    assert!(round() < 30);
    script(&source, "rm -r d?");
    assert!(round() < 30);
    assert_eq!(run(&source, "ls", &["-A"]), run(&target, "ls", &["-A"]));
}

#[test]
fn a_mirror_names_the_limits_that_it_does_not_copy_or_that_stop_it() {
    let (cluster, source, target) = mirrored_on(Cluster::shared());
    let vol = cluster.volume();
    let round = run_line(&vol);
    cluster.sh(&format!(
        "key setquota {vol}/source/a --namespace-quota 100"
    ));
    cluster.sh(&format!("prefix addacl -a user:games:r {vol}/source/a/"));
    cluster.sh(&format!(
        "bucket setquota {vol}/target --namespace-quota 30"
    ));
    script(&source, "seq 30 | xargs touch");
    for text in ["directory quotas", "Raise that quota"] {
        assert_refused(&cluster, &round, text);
    }
    cluster.sh(&format!("bucket clrquota {vol}/target --namespace-quota"));
    mirror(&cluster, &round);
    assert_equal(&source, &target, "without the quota");
    assert!(
        cluster
            .sh(&format!("prefix getacl {vol}/target/a/"))
            .contains("games")
    );
}

#[test]
fn a_file_with_the_most_hard_links_is_mirrored() {
    let (cluster, source, target) = mirrored();
    let links = "import os; [os.link('one', f'a/{n}') for n in range(64999)]";
    run(&source, "python3", &["-c", links]);
    mirror(&cluster, RUN);
    assert_eq!(run(&target, "stat", &["-c%h", "one"]), "65000\n");
}
