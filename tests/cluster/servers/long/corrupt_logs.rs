//! All datanodes lose power at once, so their latest commits exist only in the pipeline's Raft logs. Two logs are then
//! corrupted, which leaves the pipeline without a quorum.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::corrupt::await_log_with_commit;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the files under `dir` whose names begin with `start`.
fn find(dir: &Path, start: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let found = entries.flat_map(|entry| match entry.path().is_dir() {
        true => find(&entry.path(), start),
        false => vec![entry.path()],
    });
    let named = |path: &PathBuf| {
        path.file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .starts_with(start)
    };
    found.filter(named).collect()
}

fn damage_logs(datanode: &Path) {
    let logs = find(datanode, "log_inprogress_");
    assert!(!logs.is_empty());
    for log in logs {
        let mut content = fs::read(&log).unwrap();
        content[32 + 40] ^= 1;
        fs::write(&log, content).unwrap();
    }
}

#[test]
fn fsynced_data_survives_a_power_cut_with_two_corrupt_logs() {
    let disk = PowerDisk::new();
    let mut cluster = Daemons::start(DaemonOptions {
        datanodes_in: Some(disk.path()),
        properties: vec![("hdds.heartbeat.interval", "500ms")],
        ..DaemonOptions::default()
    });
    let bucket = cluster.bucket("vol", "bucket");
    let content = bytes(7, 5 << 20);
    write_durably(&bucket.join("file"), &content).unwrap();
    // The fsync needed only a quorum, which may not have included the datanode whose log stays intact.
    let info = cluster.succeed(&["sh", "key", "info", "vol/bucket/file"]);
    let survivor = disk.path().join("datanode-3/data");
    for location in BlockLocation::parse_all(&info) {
        wait_for(TIMEOUT, || {
            location
                .read(&survivor)
                .ok_or(format!("datanode 3 lacks {location:?}"))
        });
    }
    for n in 1..=3 {
        await_log_with_commit(&disk.path().join(format!("datanode-{n}")));
    }
    for n in 1..=3 {
        cluster.kill9(Daemon::Datanode(n));
    }
    disk.cut();
    let dirs: Vec<_> = (1..=3)
        .map(|n| disk.path().join(format!("datanode-{n}")))
        .collect();
    dirs[..2].iter().for_each(|dir| damage_logs(dir));
    for n in 1..=3 {
        cluster.spawn(Daemon::Datanode(n));
    }
    wait_for(TIMEOUT, || {
        let metadata = find(&dirs[2], "").into_iter();
        let containers = metadata.filter(|path| path.extension().is_some_and(|e| e == "container"));
        let states = containers.map(|path| fs::read_to_string(path).unwrap_or_default());
        let states: Vec<String> = states.collect();
        let closed = states.iter().all(|state| state.contains("state: CLOSED"));
        match closed && !states.is_empty() {
            true => Ok(()),
            false => Err(format!("containers are not closed: {states:?}")),
        }
    });
    let read = cluster
        .command(&["sh", "key", "cat", "vol/bucket/file"])
        .output();
    assert!(read.unwrap().stdout == content);
}
