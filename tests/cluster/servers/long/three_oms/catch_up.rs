//! OMs that are new, were down for long, or lost their disk. `KEYS` and `SNAPSHOTS` set the size of the namespace.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use ozone_tests::content::number;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use super::replicas::KillOnDrop;
use crate::three_oms::{TIMEOUT, counter, start, transfer};

/// Makes the leader purge its log early, so that a member needs a checkpoint.
const SHORT_LOG: [(&str, &str); 1] = [("ozone.om.ratis.log.purge.gap", "100")];

/// Bytes of SST files.
const LARGE_TRANSFER: u64 = 100 << 20;

fn write_keys(cluster: &Daemons, prefix: &str, count: usize) {
    cluster.succeed(&[
        "freon",
        "ockg",
        "-n",
        &count.to_string(),
        "-t",
        "256",
        "-s",
        "100",
        "-p",
        prefix,
    ]);
}

/// Writes keys in rounds, with a snapshot after each.
fn fill(cluster: &Daemons) {
    let (keys, snapshots) = (number("KEYS", 1500), number("SNAPSHOTS", 3));
    for n in 0..snapshots {
        write_keys(cluster, &format!("round{n}"), keys / snapshots);
        cluster.succeed(&[
            "sh",
            "snapshot",
            "create",
            "vol1/bucket1",
            &format!("snap{n}"),
        ]);
    }
}

/// Collects the size and the number of names of each SST file, by inode.
fn sst_files(dir: &Path, found: &mut HashMap<u64, (u64, u64)>) {
    // RocksDB may remove a file at any time.
    for entry in fs::read_dir(dir).unwrap().flatten() {
        match entry.metadata() {
            Ok(about) if about.is_dir() => sst_files(&entry.path(), found),
            Ok(about) if entry.path().extension().is_some_and(|end| end == "sst") => {
                found.entry(about.ino()).or_insert((about.len(), 0)).1 += 1;
            }
            _ => {}
        }
    }
}

fn sent(cluster: &Daemons, sources: &[usize]) -> u64 {
    sources
        .iter()
        .map(|om| counter(cluster, *om, "raft_checkpoint_sent_bytes_total"))
        .sum()
}

/// Makes `om` the leader, and reads a key of the first snapshot from it.
fn assert_serves_snapshots(cluster: &Daemons, om: usize) {
    transfer(cluster, om);
    cluster.succeed(&["sh", "key", "info", "vol1/bucket1/.snapshot/snap0/round0/7"]);
}

/// Returns the numbers of files and of missing files in an OM's log lines about checkpoints.
fn transfers(cluster: &Daemons, om: usize) -> Vec<(u64, u64)> {
    let field = |line: &str, name: &str| line.split(name).nth(1)?.split(' ').next()?.parse().ok();
    let log = cluster.log(Daemon::OmNode(om));
    let lines = log
        .lines()
        .filter(|line| line.contains("receiving a checkpoint"));
    lines
        .map(|line| {
            (
                field(line, "files=").unwrap(),
                field(line, "missing=").unwrap(),
            )
        })
        .collect()
}

#[test]
fn a_new_om_gets_each_shared_file_once_even_if_it_is_killed_meanwhile() {
    // Each purge flushes the database, which would slow down a long fill.
    let gap = if number("KEYS", 0) > 200_000 {
        "50000"
    } else {
        SHORT_LOG[0].1
    };
    let mut cluster = start(&[(SHORT_LOG[0].0, gap)], 2);
    fill(&cluster);
    cluster.configure_oms(3..=3);
    let started = Instant::now();
    cluster.spawn_with(Daemon::OmNode(3), &["--bootstrap"]);
    // Polls without a pause, because a small transfer takes milliseconds.
    let data = cluster.om_dir(3);
    let has_file =
        |dir: &str| fs::read_dir(data.join(dir)).is_ok_and(|mut files| files.next().is_some());
    while !has_file("db.checkpoints/received") && !has_file("om.db/snapshots") {
        cluster.assert_running();
        assert!(started.elapsed() < TIMEOUT, "no checkpoint arrives");
    }
    cluster.kill9(Daemon::OmNode(3));
    let interrupted = !has_file("om.db/snapshots");
    cluster.spawn(Daemon::OmNode(3));
    cluster.wait_for_voters(3);
    let (seconds, bytes) = (started.elapsed().as_secs_f64(), sent(&cluster, &[1, 2]));
    let mut files = HashMap::new();
    sst_files(&data.join("om.db"), &mut files);
    let distinct: u64 = files.values().map(|(size, _)| size).sum();
    let linked: u64 = files.values().map(|(size, names)| size * names).sum();
    let transfers = transfers(&cluster, 3);
    println!(
        "joined in {seconds:.1} s; sent {bytes} bytes; SST files: {distinct} bytes, {linked} with each link counted"
    );
    println!("interrupted: {interrupted}; files and missing files of each transfer: {transfers:?}");
    // A small transfer may end before the kill, and then consists mostly of other files.
    if distinct > LARGE_TRANSFER {
        assert!(interrupted, "the transfer had ended before the kill");
        assert!(
            bytes < (distinct + linked) / 2,
            "shared files are sent once"
        );
    }
    assert!(linked > distinct, "snapshots share files on the new OM too");
    assert!(
        transfers[0].1 < transfers[0].0,
        "shared files are requested once"
    );
    cluster.assert_equal_oms();
    assert_serves_snapshots(&cluster, 3);
}

#[test]
fn defragmented_snapshots_survive_a_kill_and_reach_a_new_om() {
    let mut cluster = start(
        &[SHORT_LOG[0], ("ozone.om.snapshot.defrag.interval", "200ms")],
        2,
    );
    let defragmented = |cluster: &Daemons, om: usize| {
        let all = fs::read_dir(cluster.om_dir(om).join("om.db/snapshots")).unwrap();
        all.flatten()
            .filter(|it| it.path().join("DEFRAGMENTED").exists())
            .count()
    };
    // Defragmentation begins once the checkpoints pin a mebibyte.
    for n in 0..60 {
        if n > 8 && (1..=2).all(|om| defragmented(&cluster, om) > 1) {
            break;
        }
        write_keys(&cluster, &format!("round{n}"), 20);
        cluster.succeed(&[
            "sh",
            "snapshot",
            "create",
            "vol1/bucket1",
            &format!("snap{n}"),
        ]);
    }
    for om in 1..=2 {
        wait_for(TIMEOUT, || {
            (defragmented(&cluster, om) > 1)
                .then_some(())
                .ok_or(format!("om{om} has not defragmented"))
        });
        cluster.kill9(Daemon::OmNode(om));
        cluster.start_one(Daemon::OmNode(om));
    }
    cluster.configure_oms(3..=3);
    cluster.spawn_with(
        Daemon::OmNode(3),
        &[
            "--bootstrap",
            "--set",
            "ozone.om.snapshot.defrag.interval=0",
        ],
    );
    cluster.wait_for_voters(3);
    cluster.assert_equal_oms();
    assert!(defragmented(&cluster, 3) > 1);
    assert_serves_snapshots(&cluster, 3);
    cluster.succeed(&["admin", "fsck", "--deep"]);
}

#[test]
fn an_om_that_lags_again_gets_only_the_files_that_it_lacks() {
    let mut cluster = start(&SHORT_LOG, 3);
    let leader = cluster.om_leader();
    let lagging = leader % 3 + 1;
    cluster.kill9(Daemon::OmNode(lagging));
    fill(&cluster);
    // The leader purges its log in the background, so the log may still suffice.
    for round in 0.. {
        cluster.start_one(Daemon::OmNode(lagging));
        cluster.assert_equal_oms();
        if transfers(&cluster, lagging).len() > 1 {
            break;
        }
        assert!(round < 20, "the OM never needs a second checkpoint");
        cluster.kill9(Daemon::OmNode(lagging));
        write_keys(&cluster, &format!("later{round}"), 400);
    }
    let transfers = transfers(&cluster, lagging);
    // After an election, the source is another OM with other files.
    if sent(&cluster, &[lagging % 3 + 1]) == 0 {
        assert!(transfers[1].1 < transfers[0].1, "{transfers:?}");
    }
    assert_serves_snapshots(&cluster, lagging);
}

#[test]
fn an_om_that_lost_its_disk_is_replaced_and_a_half_lost_one_is_refused() {
    let mut cluster = start(&SHORT_LOG, 3);
    fill(&cluster);
    for om in 1..=3 {
        cluster.kill9(Daemon::OmNode(om));
        fs::remove_dir_all(cluster.om_dir(om).join("ratis")).unwrap();
        let refused = cluster.om_command(om, &[]).output().unwrap();
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains("--bootstrap"),
            "{refused:?}"
        );
        fs::remove_dir_all(cluster.om_dir(om)).unwrap();
        cluster.spawn_with(Daemon::OmNode(om), &["--bootstrap"]);
        wait_for(TIMEOUT, || cluster.ready(Daemon::OmNode(om)));
        cluster.wait_for_voters(3);
    }
    cluster.assert_equal_oms();
    assert_serves_snapshots(&cluster, 1);
}

#[test]
fn a_follower_that_is_restored_from_a_backup_catches_up() {
    let mut cluster = start(&[], 3);
    let om = cluster.om_leader() % 3 + 1;
    let (dir, backup) = (cluster.om_dir(om), cluster.dir().join("backup"));
    cluster.stop(Daemon::OmNode(om));
    let copied = Command::new("cp").arg("-a").args([&dir, &backup]).status();
    assert!(copied.unwrap().success());
    cluster.start_one(Daemon::OmNode(om));
    write_keys(&cluster, "later", 100);
    cluster.assert_equal_oms();
    cluster.kill9(Daemon::OmNode(om));
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&backup, &dir).unwrap();
    cluster.start_one(Daemon::OmNode(om));
    cluster.assert_equal_oms();
    transfer(&cluster, om);
    cluster.succeed(&["sh", "key", "info", "vol1/bucket1/later/99"]);
}

#[test]
fn a_server_with_the_node_id_of_a_running_om_does_not_replace_it() {
    let mut cluster = start(&[], 3);
    cluster.configure_oms(4..=4);
    let mut command = cluster.om_command(4, &["--bootstrap", "--set", "ozone.om.node.id=om2"]);
    for key in [
        "ozone.om.address",
        "ozone.om.http-address",
        "ozone.om.ratis.port",
    ] {
        command.args([
            "--set",
            &format!("{key}.oms.om2={}", cluster.om_property(key, 4)),
        ]);
    }
    command.args(["--set", "ozone.om.nodes.oms=om1,om2,om3"]);
    transfer(&cluster, 1);
    let _twin = KillOnDrop(command.stderr(Stdio::null()).spawn().unwrap());
    wait_for(TIMEOUT, || {
        let refused = cluster
            .log(Daemon::OmNode(1))
            .contains("of a running member");
        refused.then_some(()).ok_or("no refusal".to_owned())
    });
    cluster.wait_for_voters(3);
    transfer(&cluster, 2);
}
