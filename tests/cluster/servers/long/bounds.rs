//! Logs and descriptors stay within their bounds, however long a cluster runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
/// Small enough to travel in the OM's log.
const SMALL_FILE: usize = 60_000;
const BLOCK_FILE: usize = 100_000;

fn children(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn size(path: &Path) -> u64 {
    let below: u64 = children(path).iter().map(|child| size(child)).sum();
    below + fs::metadata(path).map_or(0, |it| it.len())
}

fn wait_for_size(dir: &Path, limit: u64) {
    wait_for(TIMEOUT, || {
        let stored = size(dir);
        (1..=limit)
            .contains(&stored)
            .then_some(())
            .ok_or(format!("{} has {stored} bytes", dir.display()))
    });
}

/// Passes 12 MB through `dir` in each batch.
fn spool(dir: &Path, batches: usize) {
    let files: Vec<_> = (0..200)
        .map(|n| (dir.join(n.to_string()), bytes(n, SMALL_FILE)))
        .collect();
    for _ in 0..batches {
        for (path, content) in &files {
            fs::write(path, content).unwrap();
        }
        File::open(dir).unwrap().sync_all().unwrap();
        for (path, _) in &files {
            fs::remove_file(path).unwrap();
        }
    }
}

#[test]
fn a_spool_of_small_files_never_fills_the_disk_of_the_om_and_leaves_little() {
    let disk = PowerDisk::sized(384 * MIB);
    let mut cluster = Daemons::new(DaemonOptions::default());
    let dir = disk.path().join("om");
    for (key, name) in [
        ("ozone.om.db.dirs", "db"),
        ("ozone.om.ratis.storage.dir", "log"),
    ] {
        fs::create_dir_all(dir.join(name)).unwrap();
        cluster.set(key, dir.join(name).to_str().unwrap());
    }
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    spool(
        &cluster.bucket("vol", "bucket"),
        number("SPOOL_BATCHES", 35),
    );
    wait_for_size(&dir.join("log"), 17 * MIB);
    wait_for_size(&dir, 32 * MIB);
}

#[test]
fn a_paused_om_does_not_hold_the_logs_of_the_others_and_catches_up() {
    let options = DaemonOptions {
        properties: vec![
            ("ozone.om.ratis.log.max.size", "1MB"),
            ("ozone.om.ratis.segment.size", "1MB"),
        ],
        ..DaemonOptions::default()
    };
    let mut cluster = Daemons::with_oms(options, 3);
    cluster.start_one(Daemon::Mount);
    let bucket = cluster.bucket("vol", "bucket");
    let paused = cluster.om_leader() % 3 + 1;
    cluster.signal(Daemon::OmNode(paused), Signal::SIGSTOP);
    spool(&bucket, 3);
    for n in (1..=3).filter(|n| *n != paused) {
        wait_for_size(&cluster.om_dir(n).join("ratis"), 6 * MIB);
    }
    cluster.signal(Daemon::OmNode(paused), Signal::SIGCONT);
    cluster.assert_equal_oms();
}

/// A cluster whose pipeline logs are full after a few commits.
struct ShortLogs {
    cluster: Daemons,
    bucket: PathBuf,
    files: u64,
}

impl ShortLogs {
    fn start(mut options: DaemonOptions) -> Self {
        options
            .properties
            .push(("hdds.container.ratis.log.max.size", "3KB"));
        let cluster = Daemons::start(options);
        let bucket = cluster.bucket("vol", "bucket");
        Self {
            cluster,
            bucket,
            files: 0,
        }
    }

    fn write(&mut self) {
        write_durably(
            &self.bucket.join(self.files.to_string()),
            &bytes(self.files, BLOCK_FILE),
        )
        .unwrap();
        self.files += 1;
    }

    /// Writes until datanode 1 has removed all its present logs but the `unused` ones.
    fn write_until_renewed(&mut self, unused: usize) {
        let home = self.cluster.datanode_property(1, "ozone.metadata.dirs");
        let logs = wait_for(TIMEOUT, || {
            let logs = children(&Path::new(home).join("datanode/ratis"));
            let has_used = logs.len() > unused;
            has_used.then_some(logs).ok_or("no pipeline".to_owned())
        });
        wait_for(TIMEOUT, || {
            self.write();
            let left: Vec<_> = logs.iter().filter(|log| log.exists()).collect();
            (left.len() <= unused)
                .then_some(())
                .ok_or(format!("{left:?} remain"))
        });
    }

    fn check_through_a_new_mount(&mut self) {
        self.cluster.stop(Daemon::Mount);
        self.cluster.start_one(Daemon::Mount);
        for n in 0..self.files {
            let found = fs::read(self.bucket.join(n.to_string())).unwrap();
            assert!(found == bytes(n, BLOCK_FILE), "file {n} differs");
        }
    }

    /// Kills datanode `n`, and waits until `total` datanodes are stale.
    fn kill_until_stale(&mut self, n: usize, total: usize) {
        self.cluster.kill9(Daemon::Datanode(n));
        wait_for(TIMEOUT, || {
            let nodes = self.cluster.succeed(&["admin", "datanode", "list"]);
            (nodes.matches("STALE").count() == total)
                .then_some(())
                .ok_or(nodes)
        });
    }
}

#[test]
fn full_pipeline_logs_are_removed_also_while_one_of_three_datanodes_is_down() {
    let mut logs = ShortLogs::start(DaemonOptions {
        properties: vec![("ozone.scm.dead.node.interval", "10m")],
        ..DaemonOptions::default()
    });
    logs.write_until_renewed(1);
    logs.kill_until_stale(3, 1);
    logs.write_until_renewed(1);
    // Datanode 3 has never joined the present pipeline, and its quorum now depends on it.
    logs.kill_until_stale(2, 2);
    logs.cluster.start_one(Daemon::Datanode(3));
    // Unlike a mount, the shell does not repeat a failed flush.
    let source = logs.cluster.dir().join("source");
    fs::write(&source, bytes(0, BLOCK_FILE)).unwrap();
    logs.cluster.succeed(&[
        "sh",
        "key",
        "put",
        "vol/bucket/key",
        source.to_str().unwrap(),
    ]);
    wait_for(TIMEOUT, || {
        let is_renewed = logs
            .cluster
            .log(Daemon::Scm)
            .contains("a member that cannot join it");
        is_renewed.then_some(()).ok_or("no renewal".to_owned())
    });
    logs.write();
    logs.cluster.start_one(Daemon::Datanode(2));
    logs.check_through_a_new_mount();
}

#[test]
fn the_only_datanode_removes_its_full_logs_and_loses_no_commit() {
    let mut logs = ShortLogs::start(DaemonOptions::single_replica());
    for _ in 0..2 {
        logs.write_until_renewed(0);
        logs.cluster.kill9(Daemon::Datanode(1));
        logs.cluster.start_one(Daemon::Datanode(1));
        logs.write();
    }
    logs.check_through_a_new_mount();
}

#[test]
fn a_process_raises_its_soft_limit_on_descriptors() {
    let mut cluster = Daemons::new(DaemonOptions::single_replica());
    cluster.succeed(&["scm", "--init"]);
    let (scm, mut limited) = (cluster.daemon_command(Daemon::Scm), Command::new("prlimit"));
    limited
        .arg("--nofile=256:1024")
        .arg(scm.get_program())
        .args(scm.get_args());
    limited.envs(
        scm.get_envs()
            .filter_map(|(key, value)| Some((key, value?))),
    );
    cluster.spawn_command(Daemon::Scm, limited);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Scm));
    let limits = fs::read_to_string(format!("/proc/{}/limits", cluster.pid(Daemon::Scm))).unwrap();
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))
        .unwrap();
    assert_eq!(line.split_whitespace().next(), Some("1024"));
    cluster.kill9(Daemon::Scm);
}
