//! Deleting files frees their blocks on the datanodes, unless they are still open.

use std::fs::{self, File, Permissions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::time::Duration;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::blocks;
use ozone_tests::cluster::Paused;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

const MIB: usize = 1 << 20;
/// Bytes written by the readiness probe, which may stay allocated while the cluster runs.
const PROBE_BYTES: u64 = 3 * (64 << 10);
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);
const DEAD_NODE_TIMEOUT: Duration = Duration::from_secs(120);
const LEASE_GRANT_TIMEOUT: Duration = Duration::from_secs(120);

/// Short intervals, so that blocks are freed within seconds.
const SHORT_INTERVALS: [(&str, &str); 2] = [
    ("ozone.block.deleting.service.interval", "500ms"),
    ("ozone.om.freed.block.grace", "1s"),
];

fn cluster() -> Cluster {
    Cluster::start(ClusterOptions {
        datanodes: 3,
        replication: Some("THREE"),
        sets: SHORT_INTERVALS
            .map(|(key, value)| format!("{key}={value}"))
            .into(),
        ..ClusterOptions::default()
    })
}

/// Returns the bytes allocated to block files on all datanodes.
fn used(cluster: &Cluster) -> u64 {
    let data = (1..=3).map(|n| cluster.dir().join(format!("datanode-{n}/data")));
    data.map(|data| blocks::used(&data)).sum()
}

fn wait_until_used(cluster: &Cluster, fits: impl Fn(u64) -> bool) {
    wait_for(RECLAIM_TIMEOUT, || match used(cluster) {
        used if fits(used) => Ok(()),
        used => Err(format!("blocks use {used} bytes")),
    });
}

fn put(cluster: &Cluster, key: &str, content: &[u8]) {
    let local = cluster.scratch().join("local");
    fs::write(&local, content).unwrap();
    let output = cluster.ozone(&["sh", "key", "put", key, local.to_str().unwrap()]);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

fn delete(cluster: &Cluster, key: &str) {
    let output = cluster.ozone(&["sh", "key", "delete", key]);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn a_deleted_key_frees_its_bytes_on_every_datanode() {
    let mut cluster = cluster();
    cluster.bucket("vol", "bucket");
    put(&cluster, "vol/bucket/kept", &bytes(1, MIB));
    let before = 3 * MIB as u64;
    wait_until_used(&cluster, |used| used >= before);
    put(&cluster, "vol/bucket/key", &bytes(2, 8 * MIB));
    // The third replica may come a moment later.
    wait_until_used(&cluster, |used| used >= before + 3 * 8 * MIB as u64);
    delete(&cluster, "vol/bucket/key");
    wait_until_used(&cluster, |used| used <= before + PROBE_BYTES);
    let kept = cluster.mountpoint().join("vol/bucket/kept");
    assert!(
        fs::read(kept).unwrap() == bytes(1, MIB),
        "the other key changed"
    );
    // Overwriting a key frees its old blocks.
    put(&cluster, "vol/bucket/kept", &bytes(3, MIB));
    wait_until_used(&cluster, |used| used <= 3 * MIB as u64 + PROBE_BYTES);
    cluster.stop();
}

#[test]
fn deleted_files_and_trees_free_their_bytes() {
    let mut cluster = cluster();
    let bucket = cluster.bucket("vol", "bucket");
    let tree = bucket.join("tree");
    for dir in ["a", "a/b", "c"] {
        fs::create_dir_all(tree.join(dir)).unwrap();
        for n in 0..4 {
            let file = tree.join(dir).join(format!("f{n}"));
            write_durably(&file, &bytes(n, MIB / 2)).unwrap();
        }
    }
    fs::write(bucket.join("file"), bytes(9, 4 * MIB)).unwrap();
    // The mount's session holds its blocks until it releases them, at shutdown at the latest.
    cluster.stop();
    cluster.restart();
    wait_until_used(&cluster, |used| used >= 3 * 10 * MIB as u64);
    fs::remove_file(bucket.join("file")).unwrap();
    fs::remove_dir_all(&tree).unwrap();
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
    cluster.stop();
}

#[test]
fn an_unlinked_file_keeps_its_bytes_until_it_is_closed() {
    let mut cluster = cluster();
    let path = cluster.bucket("vol", "bucket").join("open");
    put(&cluster, "vol/bucket/open", &bytes(1, 4 * MIB));
    put(&cluster, "vol/bucket/other", &bytes(2, 8 * MIB));
    wait_until_used(&cluster, |used| used >= 3 * 12 * MIB as u64);
    let mut open = File::open(&path).unwrap();
    fs::remove_file(&path).unwrap();
    delete(&cluster, "vol/bucket/other");
    // Freeing the other key proves that block deletion has run.
    wait_until_used(&cluster, |used| used <= 3 * 4 * MIB as u64 + PROBE_BYTES);
    posix_fadvise(&open, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
    let mut found = Vec::new();
    open.read_to_end(&mut found).unwrap();
    assert!(found == bytes(1, 4 * MIB), "wrong data");
    open.rewind().unwrap();
    assert!(
        used(&cluster) >= 3 * 4 * MIB as u64,
        "the open file's blocks were freed"
    );
    drop(open);
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
    cluster.stop();
}

#[test]
fn a_file_removed_while_another_mount_is_paused_frees_its_bytes() {
    let mut cluster = cluster();
    let path = cluster.bucket("vol", "bucket").join("key");
    put(&cluster, "vol/bucket/key", &bytes(1, 4 * MIB));
    wait_until_used(&cluster, |used| used >= 3 * 4 * MIB as u64);
    let second = cluster.mount_again();
    // Once the second mount caches the name, it could open the file without the OM.
    wait_for(LEASE_GRANT_TIMEOUT, || {
        let requests = || cluster.om_requests("Lookup") + cluster.om_requests("GetAttr");
        let before = requests();
        fs::metadata(second.path().join("vol/bucket/key")).unwrap();
        match requests() == before {
            true => Ok(()),
            false => Err("the lookup is not cached yet".to_owned()),
        }
    });
    let pid = Pid::from_raw(second.pid().try_into().unwrap());
    kill(pid, Signal::SIGSTOP).unwrap();
    // The chmod waits for the paused mount's lease to expire, so the mount's last renewal reply does not include the
    // unlink.
    let changed = fs::set_permissions(&path, Permissions::from_mode(0o600));
    let removed = fs::remove_file(&path);
    kill(pid, Signal::SIGCONT).unwrap();
    changed.and(removed).unwrap();
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
    drop(second);
    cluster.stop();
}

#[test]
fn an_unlinked_file_of_a_silent_mount_frees_its_bytes_after_the_retention() {
    let mut cluster = cluster();
    cluster.stop();
    cluster.set("ozone.om.session.retention=10s");
    cluster.restart();
    let path = cluster.bucket("vol", "bucket").join("key");
    put(&cluster, "vol/bucket/key", &bytes(1, 4 * MIB));
    wait_until_used(&cluster, |used| used >= 3 * 4 * MIB as u64);
    let second = cluster.mount_again();
    let open = File::open(second.path().join("vol/bucket/key")).unwrap();
    fs::remove_file(&path).unwrap();
    let paused = Paused::new(second.pid());
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
    drop(paused);
    drop(open);
    drop(second);
    cluster.stop();
}

#[test]
fn files_that_two_mounts_replace_at_once_free_their_bytes() {
    let mut cluster = cluster();
    let here = cluster.bucket("vol", "bucket");
    let second = cluster.mount_again();
    let there = second.path().join("vol/bucket");
    for round in 0..10 {
        let names = ["a", "b"].map(|name| format!("{name}{round}"));
        for name in &names {
            put(
                &cluster,
                &format!("vol/bucket/{name}"),
                &bytes(round, MIB / 2),
            );
        }
        let both = Barrier::new(2);
        std::thread::scope(|scope| {
            for (bucket, name) in [&here, &there].into_iter().zip(&names) {
                let both = &both;
                scope.spawn(move || {
                    both.wait();
                    fs::rename(bucket.join(name), bucket.join("name")).unwrap();
                });
            }
        });
    }
    fs::remove_file(here.join("name")).unwrap();
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
    drop(second);
    cluster.stop();
}

#[test]
fn a_log_that_stays_open_frees_its_bytes_after_truncations() {
    let cluster = cluster();
    let path = cluster.bucket("vol", "bucket").join("log");
    let mut log = File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    let lines = bytes(1, MIB / 2);
    for _ in 0..12 {
        log.write_all(&lines).unwrap();
        log.sync_data().unwrap();
        log.set_len(0).unwrap();
    }
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
    log.write_all(&lines).unwrap();
    log.sync_data().unwrap();
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/bucket/log"])
            .stdout
            == lines
    );
}

#[test]
fn a_download_outlasts_the_deletion_of_its_key_and_the_grace_period() {
    let cluster = cluster();
    cluster.bucket("vol", "bucket");
    let content = bytes(1, 24 * MIB);
    put(&cluster, "vol/bucket/key", &content);
    put(&cluster, "vol/bucket/other", &content[..MIB]);
    wait_until_used(&cluster, |used| used >= 3 * 25 * MIB as u64);
    let opens = cluster.om_requests("Open");
    // The download stalls on its pipe.
    let download = Command::new(ozone_tests::cluster::binary())
        .args([
            "--set",
            &format!("ozone.om.address={}", cluster.om_address()),
        ])
        .args(["sh", "key", "cat", "vol/bucket/key"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    wait_for(RECLAIM_TIMEOUT, || {
        let is_open = cluster.om_requests("Open") > opens;
        is_open
            .then_some(())
            .ok_or_else(|| "the key is not open".to_owned())
    });
    delete(&cluster, "vol/bucket/key");
    delete(&cluster, "vol/bucket/other");
    wait_until_used(&cluster, |used| used <= 3 * 24 * MIB as u64 + PROBE_BYTES);
    assert!(download.wait_with_output().unwrap().stdout == content);
    wait_until_used(&cluster, |used| used <= PROBE_BYTES);
}

#[test]
fn readers_with_cached_maps_do_not_notice_compaction() {
    const PAGE: usize = 4096;
    let cluster = cluster();
    let path = cluster.bucket("vol", "bucket").join("f");
    let mut model = bytes(1, 4 * MIB);
    put(&cluster, "vol/bucket/f", &model);
    let own = File::options().read(true).write(true).open(&path).unwrap();
    // Every checksum window of the first block stays in use, so only a rewrite frees space.
    for at in (0..model.len()).step_by(4 * PAGE) {
        model[at..at + 3 * PAGE].reverse();
        own.write_all_at(&model[at..at + 3 * PAGE], at as u64)
            .unwrap();
    }
    own.sync_all().unwrap();
    let second = cluster.mount_again();
    let other = File::open(second.path().join("vol/bucket/f")).unwrap();
    let check = |length: usize| {
        for file in [&own, &other] {
            posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
            let mut found = vec![0; length];
            file.read_exact_at(&mut found, 0).unwrap();
            assert!(found == model[..length], "wrong data");
        }
    };
    check(PAGE);
    wait_until_used(&cluster, |used| used <= 3 * 5 * MIB as u64);
    check(model.len());
}

/// Waits until the block usage of each datanode satisfies `fits`. Asserts that the datanodes stay healthy.
fn wait_until_each_uses(cluster: &Daemons, datanodes: &[usize], fits: impl Fn(u64) -> bool) {
    wait_for(RECLAIM_TIMEOUT, || {
        for n in datanodes {
            let (status, details) = cluster.health(Daemon::Datanode(*n))?;
            assert_eq!(status, 200, "datanode {n}: {details}");
            let used = blocks::used(&cluster.data_dir(*n));
            if !fits(used) {
                return Err(format!("blocks of datanode {n} take {used} bytes"));
            }
        }
        Ok(())
    });
}

/// Waits until SCM counts only two datanodes.
fn wait_until_declared_dead(cluster: &Daemons) {
    wait_for(DEAD_NODE_TIMEOUT, || match cluster.health(Daemon::Scm)? {
        (_, health) if health["details"]["datanodes"] == 2 => Ok(()),
        (_, health) => Err(health.to_string()),
    });
}

#[test]
fn a_restarted_datanode_frees_the_blocks_deleted_during_its_outage() {
    let mut cluster = Daemons::start(DaemonOptions {
        properties: SHORT_INTERVALS.into(),
        ..DaemonOptions::default()
    });
    cluster.bucket("vol", "bucket");
    let size = 8 * MIB as u64;
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, 8 * MIB)).unwrap();
    let local = local.to_str().unwrap();
    for (offline, declared_dead) in [(1, false), (3, true)] {
        cluster.succeed(&["sh", "key", "put", "vol/bucket/key", local]);
        wait_until_each_uses(&cluster, &[1, 2, 3], |used| used >= size);
        cluster.kill9(Daemon::Datanode(offline));
        if declared_dead {
            wait_until_declared_dead(&cluster);
        }
        cluster.succeed(&["sh", "key", "delete", "vol/bucket/key"]);
        let others: Vec<_> = (1..=3).filter(|n| *n != offline).collect();
        wait_until_each_uses(&cluster, &others, |used| used <= PROBE_BYTES);
        assert!(
            blocks::used(&cluster.data_dir(offline)) >= size,
            "blocks vanished from the stopped datanode"
        );
        cluster.start_one(Daemon::Datanode(offline));
        wait_until_each_uses(&cluster, &[1, 2, 3], |used| used <= PROBE_BYTES);
    }
    cluster.stop_all();
}

#[test]
fn a_datanode_that_was_replaced_frees_the_blocks_deleted_meanwhile() {
    // SCM retries a deferred block deletion after five minutes.
    const TIMEOUT: Duration = Duration::from_secs(400);
    let small = [
        ("ozone.scm.container.size", "4MB"),
        ("ozone.scm.block.size", "1MB"),
    ];
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 4,
        properties: [SHORT_INTERVALS, small].concat(),
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/bucket"]);
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(1, 4 * MIB)).unwrap();
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        "vol/bucket/key",
        local.to_str().unwrap(),
    ]);
    let info = cluster.succeed(&["sh", "key", "info", "vol/bucket/key"]);
    let block = blocks::BlockLocation::parse_all(&info).remove(0);
    let wait_for_holders = |cluster: &Daemons, except: usize, count: usize| {
        wait_for(TIMEOUT, || {
            let holds = |n: &usize| {
                block
                    .file(&cluster.data_dir(*n))
                    .is_some_and(|file| is_in_closed_container(&file))
            };
            let holders: Vec<_> = (1..=4).filter(|n| *n != except).filter(holds).collect();
            let found = format!("datanodes {holders:?} have the block");
            (holders.len() == count).then_some(holders).ok_or(found)
        })
    };
    let offline = wait_for_holders(&cluster, 0, 3)[0];
    cluster.kill9(Daemon::Datanode(offline));
    wait_for_holders(&cluster, offline, 3);
    cluster.succeed(&["sh", "key", "delete", "vol/bucket/key"]);
    wait_for_holders(&cluster, offline, 0);
    cluster.spawn(Daemon::Datanode(offline));
    wait_for_holders(&cluster, 0, 0);
}

fn is_in_closed_container(block: &std::path::Path) -> bool {
    // The container may be deleted at any moment.
    let metadata = block.ancestors().nth(2).unwrap().join("metadata");
    let mut files = fs::read_dir(metadata).into_iter().flatten().flatten();
    files.any(|file| {
        fs::read_to_string(file.path()).is_ok_and(|text| text.contains("state: CLOSED"))
    })
}
