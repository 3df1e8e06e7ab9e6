//! One disk of one datanode hangs or refuses writes.
//!
//! `WHOLE` sets the number of datanodes that have their Raft logs on the data disk too.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::freeze::Frozen;
use ozone_tests::hangs::{Writers, assert_no_timeout, remount, start_on};
use ozone_tests::power::PowerDisk;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, http};

const TIMEOUT: Duration = Duration::from_secs(180);
/// Files that are read while a disk hangs. They have multiples of `FILE` bytes, to take every read path.
const FILES: usize = 6;
const FILE: usize = 200 << 10;

#[test]
fn writers_and_readers_continue_when_any_one_disk_hangs() {
    let disks = [(); 3].map(|()| PowerDisk::new());
    let mut cluster = start_on(&disks, number("WHOLE", 2));
    let bucket = cluster.bucket("vol", "bucket");
    let old_file = |n: usize| (bucket.join(format!("old-{n}")), bytes(n as u64, n * FILE));
    for (path, content) in (1..=FILES).map(old_file) {
        write_durably(&path, &content).unwrap();
    }
    for (disk, datanode) in disks.iter().zip(1_usize..) {
        let mut writers = Writers::start(&bucket, &datanode.to_string());
        writers.await_records();
        let frozen = Frozen::new(disk);
        // The datanode notices the hang itself, before any timeout of the others.
        wait_for(TIMEOUT, || {
            write_durably(&bucket.join("new"), &bytes(0, FILE)).unwrap();
            let (_, metrics) = http::get(cluster.http_port(Daemon::Datanode(datanode)), "/prom")?;
            let skips = metrics.contains("datanode_chunks_skipped_total");
            skips
                .then_some(())
                .ok_or("the datanode has not skipped a chunk yet".to_owned())
        });
        writers.await_records();
        writers.stop();
        for (path, content) in (1..=FILES).map(old_file) {
            assert!(fs::read(&path).unwrap() == content, "{}", path.display());
        }
        assert_no_timeout(&cluster);
        drop(frozen);
        remount(&mut cluster);
        writers.assert_files();
    }
    cluster.stop_all();
}

#[test]
fn a_volume_fails_when_its_database_cannot_be_written() {
    let disks = [PowerDisk::new()];
    let mut cluster = start_on(&disks, 0);
    let file = cluster.bucket("vol", "bucket").join("file");
    write_durably(&file, &bytes(1, FILE)).unwrap();
    // ext4 refuses writes to an immutable file, also through open descriptors. Block files stay writable.
    let is_log = |path: &Path| path.extension().is_some_and(|end| end == "log");
    for log in find(&disks[0].path(), &is_log) {
        run(cluster.dir(), "chattr", &["+i", log.to_str().unwrap()]);
    }
    let local = cluster.dir().join("local");
    fs::write(&local, bytes(2, FILE)).unwrap();
    let mut put = cluster
        .command(&["sh", "key", "put", "vol/bucket/key"])
        .arg(local)
        .spawn()
        .unwrap();
    wait_for(TIMEOUT, || {
        let health = cluster.health(Daemon::Datanode(1))?.1.to_string();
        let failed = health.contains(r#""failedVolumes":[{"#) && health.contains("container.db");
        failed.then_some(()).ok_or(health)
    });
    put.kill().unwrap();
    put.wait().unwrap();
    // The only copy is on the failed volume, so the final fsck would fail.
    cluster.kill9(Daemon::Datanode(1));
}
