//! Invalid arguments are rejected with a remedy, and corrupt files never yield wrong data.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::{find, flip};
use ozone_tests::refused::{assert_logged, assert_refused};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, Refused};

pub(crate) fn refusal(cluster: &mut Cluster) -> Refused {
    cluster.try_start().expect_err("a refusal")
}

/// Returns a datanode's block files of 1 MiB or more.
fn blocks(cluster: &Cluster, datanode: usize) -> Vec<PathBuf> {
    let dir = cluster.dir().join(format!("datanode-{datanode}/data"));
    find(&dir, &|path: &Path| {
        path.extension()
            .is_some_and(|extension| extension == "block")
            // Small blocks may be deleted concurrently.
            && path.metadata().is_ok_and(|found| found.len() >= 1 << 20)
    })
}

/// Returns the open log segment of the only Raft group under `dir`.
pub(crate) fn log_in(dir: &Path) -> PathBuf {
    let logs = find(dir, &|path: &Path| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("log_inprogress_")
    });
    assert_eq!(logs.len(), 1, "{logs:?}");
    logs[0].clone()
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let second = cluster.up().output().unwrap();
    let refused = Refused {
        code: second.status.code(),
        text: String::from_utf8(second.stderr).unwrap(),
    };
    let dir = cluster.dir().display().to_string();
    assert_refused(&refused, &[&dir, "in use"]);
    // The first process is unaffected.
    let file = cluster.bucket("vol", "bucket").join("f");
    write_durably(&file, b"content").unwrap();
    cluster.stop();
}

#[test]
fn an_unknown_key_is_refused_with_a_suggestion() {
    let mut cluster = Cluster::new(ClusterOptions {
        sets: vec!["ozone.om.adress=x".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let refused = refusal(&mut cluster);
    assert_refused(&refused, &["ozone.om.adress", "ozone.om.address?"]);
}

#[test]
fn a_mount_point_with_files_in_it_is_refused() {
    let mut cluster = Cluster::new(ClusterOptions::single_replica());
    fs::write(cluster.mountpoint().join("precious"), "").unwrap();
    let mountpoint = cluster.mountpoint().display().to_string();
    assert_refused(
        &refusal(&mut cluster),
        &[&mountpoint, "not empty", "precious"],
    );
    assert!(cluster.mountpoint().join("precious").exists());
}

#[test]
fn three_replicas_on_one_datanode_are_refused() {
    let mut cluster = Cluster::new(ClusterOptions {
        replication: Some("THREE"),
        ..ClusterOptions::single_replica()
    });
    assert_refused(&refusal(&mut cluster), &["THREE", "--datanodes 3"]);
}

#[test]
fn a_damaged_block_is_an_error_and_never_wrong_bytes() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let file = cluster.bucket("vol", "bucket").join("f");
    let content = bytes(3, 3 << 20);
    write_durably(&file, &content).unwrap();
    cluster.stop();
    let blocks = blocks(&cluster, 1);
    assert!(!blocks.is_empty(), "no block file to damage");
    for block in &blocks {
        flip(block, block.metadata().unwrap().len() / 2);
    }
    cluster.restart();
    let mut read = Vec::new();
    let error = File::open(&file)
        .unwrap()
        .read_to_end(&mut read)
        .expect_err("EIO");
    assert_eq!(error.raw_os_error(), Some(nix::libc::EIO), "{error}");
    assert!(content.starts_with(&read), "wrong bytes before the error");
    cluster.end_with_lost_data();
}

#[test]
fn reads_fail_over_from_a_corrupt_replica() {
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        replication: Some("THREE"),
        ..ClusterOptions::single_replica()
    });
    let file = cluster.bucket("vol", "bucket").join("f");
    let content = bytes(3, 3 << 20);
    write_durably(&file, &content).unwrap();
    // The fsync needed only a quorum, so the third replica may still be catching up.
    wait_for(Duration::from_secs(60), || {
        let size = |block: &PathBuf| block.metadata().unwrap().len();
        let stored = |datanode| blocks(&cluster, datanode).iter().map(size).sum::<u64>();
        let longest = (1..=3).map(stored).fold(1, u64::max);
        let lacking = (1..=3).find(|datanode| stored(*datanode) < longest);
        lacking.map_or(Ok(()), |datanode| {
            Err(format!("incomplete replica on datanode {datanode}"))
        })
    });
    cluster.stop();
    // Corrupt different offsets on two datanodes, so that every byte has a good replica.
    for (datanode, part) in [(1, 2), (2, 3)] {
        for block in &blocks(&cluster, datanode) {
            flip(block, block.metadata().unwrap().len() / part);
        }
    }
    cluster.restart();
    assert!(fs::read(&file).unwrap() == content, "wrong bytes");
    let output = cluster.ozone(&["sh", "key", "cat", "vol/bucket/f"]);
    assert!(output.stdout == content, "wrong bytes from the shell");
}

/// Starts a cluster and adds entries to each server's Raft log.
pub(crate) fn with_logs() -> (Cluster, PathBuf, Vec<u8>) {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let file = cluster.bucket("vol", "bucket").join("f");
    // Too large to be stored inline.
    let content = bytes(9, 1 << 20);
    write_durably(&file, &content).unwrap();
    (cluster, file, content)
}

#[test]
fn a_corrupt_pipeline_log_is_reported_and_left_unchanged() {
    let datanode = Daemon::Datanode(1);
    let mut cluster = Daemons::start(DaemonOptions::single_replica());
    let file = cluster.bucket("vol", "bucket").join("f");
    let content = bytes(9, 1 << 20);
    write_durably(&file, &content).unwrap();
    cluster.kill9(datanode);
    let log = log_in(&cluster.dir().join("datanode-1"));
    flip(&log, 32 + 40);
    let damaged = fs::read(&log).unwrap();
    // The datanode keeps serving its blocks, but reports itself unhealthy.
    cluster.spawn(datanode);
    wait_for(Duration::from_secs(60), || {
        match cluster.health(datanode)? {
            (503, found) if found["details"]["registered"] == true => Ok(()),
            (_, found) => Err(format!("{found}")),
        }
    });
    let name = log.display().to_string();
    assert_logged(&cluster.log(datanode), &["ERROR", &name, "offset 32"]);
    let cat = cluster.ozone(&["sh", "key", "cat", "/vol/bucket/f"]);
    assert!(
        cat.stdout == content,
        "{}",
        String::from_utf8_lossy(&cat.stderr)
    );
    cluster.kill9(datanode);
    assert!(fs::read(&log).unwrap() == damaged, "{name} was changed");
    flip(&log, 32 + 40);
    cluster.start_one(datanode);
    let other = file.with_file_name("other");
    write_durably(&other, &content).unwrap();
    assert!(fs::read(&other).unwrap() == content, "wrong bytes");
    assert!(fs::read(&file).unwrap() == content, "wrong bytes");
}
