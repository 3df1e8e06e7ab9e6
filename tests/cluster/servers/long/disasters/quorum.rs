//! The loss of a majority of the OMs or SCMs.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use nix::sys::signal::Signal;
use ozone_tests::Daemon::{self, OmNode};
use ozone_tests::content::bytes;
use ozone_tests::refused::{Refused, assert_logged, assert_refused};
use ozone_tests::scms::{Scms, TIMEOUT};
use ozone_tests::wait::wait_for;
use ozone_tests::{DaemonOptions, Daemons};

use super::report_position;
use crate::disasters::{copy_dir, put_back};

/// Too many bytes to be stored inline.
fn content(key: u64) -> Vec<u8> {
    bytes(key, 50_000)
}

fn create_bucket(cluster: &Daemons) {
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
}

fn put(cluster: &Daemons, key: u64) {
    let file = cluster.dir().join("content");
    fs::write(&file, content(key)).unwrap();
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        &format!("vol/bucket/{key}"),
        file.to_str().unwrap(),
    ]);
}

#[track_caller]
fn assert_keys(cluster: &Daemons, present: &[u64], absent: &[u64]) {
    for key in present.iter().chain(absent) {
        let output = cluster.ozone(&["sh", "key", "cat", &format!("vol/bucket/{key}")]);
        let error = String::from_utf8_lossy(&output.stderr);
        match present.contains(key) {
            true => assert!(output.stdout == content(*key), "{key}: {error}"),
            false => assert!(error.contains("NOT_FOUND"), "{key}: {error}"),
        }
    }
}

/// Starts three OMs that all have key 1.
fn three_oms() -> Daemons {
    let cluster = Daemons::with_oms(DaemonOptions::default(), 3);
    create_bucket(&cluster);
    put(&cluster, 1);
    cluster.assert_equal_oms();
    cluster
}

fn recover(cluster: &Daemons, om: usize, options: &[&str]) -> Output {
    cluster
        .om_command(om, &["--recover"])
        .args(options)
        .output()
        .unwrap()
}

#[track_caller]
fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Lists the names, sizes and times of all files.
fn listing(dir: &Path) -> String {
    stdout(
        Command::new("ls")
            .args(["-lR", "--full-time"])
            .arg(dir)
            .output()
            .unwrap(),
    )
}

fn assert_fenced(cluster: &mut Daemons, om: usize, cause: &str) {
    let status = wait_for(TIMEOUT, || {
        cluster.ended(OmNode(om)).ok_or(format!("om{om} runs"))
    });
    assert!(!status.success());
    assert_logged(&cluster.log(OmNode(om)), &["is fenced", cause]);
}

/// Returns the end of the log from the plan of `--recover`.
fn last_index(plan: &str) -> u64 {
    let (_, rest) = plan.split_once("with entry ").unwrap();
    rest.split('.').next().unwrap().parse().unwrap()
}

/// Repeats `write` until the log in `raft_dir` is purged beyond `index`. Needs small segments.
fn purge_beyond(raft_dir: &Path, index: u64, write: impl Fn()) {
    let group = fs::read_dir(raft_dir).unwrap().next().unwrap().unwrap();
    wait_for(TIMEOUT, || {
        write();
        let meta = fs::read_to_string(group.path().join("current/raft-meta")).unwrap();
        let purged = meta
            .lines()
            .find_map(|line| line.strip_prefix("purgedIndex=")?.parse::<u64>().ok());
        (purged > Some(index)).then_some(()).ok_or(meta)
    });
}

fn reset(cluster: &Daemons, om: usize, options: &[&str]) -> Output {
    cluster
        .om_command(om, &["--reset"])
        .args(options)
        .output()
        .unwrap()
}

fn bootstrap_again(cluster: &mut Daemons, oms: &[usize]) {
    for om in oms {
        let before = listing(&cluster.om_dir(*om));
        assert!(stdout(reset(cluster, *om, &["--dry-run"])).contains("becomes empty"));
        assert_eq!(listing(&cluster.om_dir(*om)), before);
        let plan = stdout(reset(cluster, *om, &[]));
        let kept = plan
            .lines()
            .find_map(|line| line.strip_prefix("Keeps the old directory as "));
        assert!(Path::new(kept.unwrap()).join("CURRENT").exists());
        let again = String::from_utf8(reset(cluster, *om, &[]).stderr).unwrap();
        assert!(
            again.contains("--bootstrap") && !again.contains("--init"),
            "{again}"
        );
        cluster.spawn_with(OmNode(*om), &["--bootstrap"]);
    }
    cluster.wait_for_voters(3);
    for om in oms {
        assert_logged(
            &cluster.log(OmNode(*om)),
            &["An earlier copy takes", "om.db.replaced-"],
        );
    }
    cluster.assert_equal_oms();
}

#[test]
fn a_surviving_om_becomes_the_only_member_and_the_group_grows_again() {
    let mut cluster = three_oms();
    cluster.start_one(Daemon::Mount);
    let bucket = cluster.mountpoint().join("vol/bucket");
    cluster.succeed(&["sh", "snapshot", "create", "vol/bucket", "before"]);
    put(&cluster, 2);
    assert!(fs::read(bucket.join("2")).unwrap() == content(2));
    cluster.assert_equal_oms();
    for om in [1, 2] {
        cluster.kill9(OmNode(om));
    }
    cluster.doctor().finds("no_leader", &["ozone om --recover"]);
    for om in [1, 2] {
        fs::remove_dir_all(cluster.om_dir(om)).unwrap();
        cluster.spawn_with(OmNode(om), &["--bootstrap"]);
        wait_for(TIMEOUT, || cluster.health(OmNode(om)));
    }
    let found = cluster
        .doctor()
        .finds("no_leader", &["lost their data", "om3"]);
    assert!(found.command.starts_with("ozone om --recover"), "{found:?}");

    assert_refused(&Refused::from(&recover(&cluster, 3, &[])), &["is in use"]);
    assert_refused(&Refused::from(&reset(&cluster, 3, &[])), &["is in use"]);
    cluster.kill9(OmNode(3));
    assert_refused(
        &Refused::from(&recover(&cluster, 3, &[])),
        &["another OM runs"],
    );
    for om in [1, 2] {
        cluster.kill9(OmNode(om));
    }
    assert_refused(&Refused::from(&recover(&cluster, 1, &[])), &["has no log"]);
    assert_refused(&Refused::from(&reset(&cluster, 3, &[])), &["the only copy"]);
    let before = listing(&cluster.om_dir(3));
    assert!(stdout(recover(&cluster, 3, &["--dry-run"])).contains("becomes the only member"));
    assert_eq!(listing(&cluster.om_dir(3)), before);
    let plan = stdout(recover(&cluster, 3, &[]));
    let kept: Vec<_> = plan
        .lines()
        .filter_map(|line| line.strip_prefix("A copy is kept in "))
        .map(Path::new)
        .collect();
    assert!(kept[0].join("CURRENT").exists() && kept[1].join("current/raft-meta").exists());
    let next_plan = stdout(recover(&cluster, 3, &["--dry-run"]));
    assert!(
        kept.iter()
            .all(|it| next_plan.contains(&format!("B in {}", it.display()))),
        "{next_plan}"
    );

    cluster.start_one(OmNode(3));
    put(&cluster, 3);
    cluster.kill9(OmNode(3));
    cluster.start_one(OmNode(3));
    cluster.doctor().accept_losses();
    bootstrap_again(&mut cluster, &[1, 2]);
    cluster.signal(OmNode(3), Signal::SIGSTOP);
    put(&cluster, 4);
    assert_keys(&cluster, &[1, 2, 3, 4], &[]);
    cluster.signal(OmNode(3), Signal::SIGCONT);
    for (path, key) in [(".snapshot/before/1", 1), ("2", 2), ("4", 4)] {
        assert!(
            fs::read(bucket.join(path)).unwrap() == content(key),
            "{path}"
        );
    }
}

/// Returns three stopped OMs. OM 3 has the keys 1 and 2, and the others are old copies with only key 1.
fn survivor_and_old_copies() -> Daemons {
    let mut cluster = three_oms();
    let copy = |cluster: &Daemons, om| cluster.dir().join(format!("copy{om}"));
    (1..=3).for_each(|om| cluster.kill9(OmNode(om)));
    (1..=2).for_each(|om| copy_dir(&cluster.om_dir(om), &copy(&cluster, om)));
    (1..=3).for_each(|om| cluster.spawn(OmNode(om)));
    put(&cluster, 2);
    cluster.assert_equal_oms();
    report_position(&cluster);
    (1..=2).for_each(|om| cluster.kill9(OmNode(om)));
    cluster.stop(OmNode(3));
    (1..=2).for_each(|om| put_back(&copy(&cluster, om), &cluster.om_dir(om)));
    cluster
}

#[test]
fn old_copies_catch_up_with_a_survivor_that_starts_first() {
    let mut cluster = survivor_and_old_copies();
    cluster.spawn(OmNode(3));
    wait_for(TIMEOUT, || cluster.health(OmNode(3)));
    cluster.start_one(OmNode(1));
    cluster.start_one(OmNode(2));
    assert_keys(&cluster, &[1, 2], &[]);
    cluster.assert_equal_oms();
    cluster.doctor().clears("deletion_suspended");
}

#[test]
fn a_survivor_that_conflicts_with_old_copies_stops_and_can_replace_them() {
    let mut cluster = survivor_and_old_copies();
    let last = last_index(&stdout(recover(&cluster, 3, &["--dry-run"])));
    cluster.set("ozone.om.ratis.log.purge.gap", "5");
    cluster.set("ozone.om.ratis.segment.size", "1KB");
    (1..=2).for_each(|om| cluster.spawn(OmNode(om)));
    cluster.doctor().finds("deletion_suspended", &[]);
    for om in [1, 2] {
        purge_beyond(&cluster.om_dir(om).join("ratis"), last, || put(&cluster, 3));
    }
    cluster.unset("ozone.om.ratis.log.purge.gap");
    cluster.unset("ozone.om.ratis.segment.size");
    cluster.spawn(OmNode(3));
    assert_fenced(&mut cluster, 3, "differs from the leader's");
    assert_keys(&cluster, &[1, 3], &[2]);
    cluster.doctor().finds("member_down", &["om3"]);

    (1..=2).for_each(|om| cluster.kill9(OmNode(om)));
    assert_refused(&cluster.refused(OmNode(3)), &["is fenced", "--recover"]);
    assert!(stdout(recover(&cluster, 3, &[])).contains("this OM is fenced"));
    cluster.start_one(OmNode(3));
    (1..=2).for_each(|om| cluster.spawn(OmNode(om)));
    (1..=2).for_each(|om| assert_fenced(&mut cluster, om, "recovered or restored without it"));
    bootstrap_again(&mut cluster, &[1, 2]);
    assert_keys(&cluster, &[1, 2], &[3]);
    cluster.doctor().accept_losses();
}

#[test]
fn a_late_scm_is_fenced_although_the_conflicting_entries_are_purged() {
    let mut scms = Scms::three(DaemonOptions {
        properties: vec![
            ("ozone.scm.ha.ratis.log.purge.gap", "5"),
            ("ozone.scm.ha.ratis.segment.size", "512B"),
        ],
        ..DaemonOptions::default()
    });
    let copy = |scms: &Scms, n| scms.daemons.dir().join(format!("copy{n}"));
    // Both histories get the same commands.
    let write = |scms: &Scms| {
        for mode in ["enter", "exit"] {
            scms.succeed(1, &["admin", "safemode", mode]);
        }
    };
    let purge =
        |scms: &Scms, n, index| purge_beyond(&scms.dir(n).join("scm-ha"), index, || write(scms));
    let end = |scms: &Scms, n| last_index(&scms.succeed(n, &["scm", "--recover", "--dry-run"]));
    scms.start_primary();
    (2..=3).for_each(|n| scms.join(n));
    scms.daemons.assert_equal_replicas("scm");
    (1..=3).for_each(|n| scms.kill9(n));
    (1..=2).for_each(|n| copy_dir(&scms.dir(n), &copy(&scms, n)));
    let copied = end(&scms, 1).max(end(&scms, 2));
    (1..=3).for_each(|n| scms.spawn(n));
    (1..=3).for_each(|n| scms.wait_healthy(n));
    // A purged entry is in the state even after a kill.
    purge(&scms, 3, copied + 5);
    (1..=3).for_each(|n| scms.kill9(n));
    let last = end(&scms, 3);

    (1..=2).for_each(|n| put_back(&copy(&scms, n), &scms.dir(n)));
    (1..=2).for_each(|n| scms.spawn(n));
    (1..=2).for_each(|n| scms.wait_healthy(n));
    (1..=2).for_each(|n| purge(&scms, n, last));
    scms.spawn(3);
    wait_for(TIMEOUT, || {
        scms.has_exited(3)
            .then_some(())
            .ok_or("scm3 runs".to_owned())
    });
    assert_logged(&scms.log(3), &["is fenced", "differs from the leader's"]);
    (1..=3).for_each(|n| scms.kill9(n));
    assert_eq!(end(&scms, 3), last);
}

#[test]
fn a_lagging_scm_survives_the_primary_of_a_secure_cluster() {
    let mut scms = Scms::three(DaemonOptions {
        properties: vec![("ozone.security.enabled", "true")],
        ..DaemonOptions::default()
    });
    scms.start_primary();
    let [join, root] =
        ["join.pem", "root.pem"].map(|name| scms.daemons.dir().join(name).display().to_string());
    scms.succeed(
        1,
        &["admin", "cert", "join", "--as", "scm,om,datanode", &join],
    );
    scms.succeed(1, &["admin", "cert", "client", "root", &root]);
    scms.daemons
        .set("ozone.security.join.certificate.file", &join);
    scms.daemons
        .set("ozone.security.client.certificate.file", &root);
    (2..=3).for_each(|n| scms.join(n));
    scms.daemons.configure_oms(1..=1);
    scms.daemons.start_datanodes_and_oms(1);
    scms.kill9(3);
    create_bucket(&scms.daemons);
    put(&scms.daemons, 1);
    scms.lose_disk(1);
    scms.kill9(2);

    scms.succeed(3, &["scm", "--recover"]);
    scms.start(3);
    scms.spawn(2);
    wait_for(TIMEOUT, || {
        scms.has_exited(2)
            .then_some(())
            .ok_or("scm2 runs".to_owned())
    });
    assert_logged(&scms.log(2), &["is fenced"]);
    scms.kill9(2);
    scms.succeed(2, &["scm", "--reset"]);
    put(&scms.daemons, 2);
    scms.daemons.doctor().accept_losses();
    scms.succeed(3, &["admin", "cert", "join", "--as", "scm", &join]);
    (1..=2).for_each(|n| scms.join(n));
    scms.daemons.assert_equal_replicas("scm");
    scms.kill9(3);
    put(&scms.daemons, 3);
    assert_keys(&scms.daemons, &[1, 2, 3], &[]);
}
