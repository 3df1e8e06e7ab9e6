//! One disk of one datanode hangs or refuses writes.
//!
//! `MEASURE`: seconds of each period whose latencies are printed. `WHOLE`: number of datanodes that have their Raft
//! logs on the data disk too.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::corrupt::find;
use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::shell::run;
use ozone_tests::wait::{SetOnDrop, wait_for};
use ozone_tests::{Daemon, DaemonOptions, Daemons, http};

use crate::long::paused_datanode::{
    WRITERS, assert_no_timeout, assert_records, await_records, log_failed_reads, period,
    print_fsyncs, write_records,
};

const TIMEOUT: Duration = Duration::from_secs(180);
/// Files that are read while a disk hangs. They have multiples of `FILE` bytes, to take every read path.
const FILES: usize = 6;
const FILE: usize = 200 << 10;

fn start(disks: &[PowerDisk], whole: usize) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: disks.len(),
        replication: if disks.len() < 3 { "ONE" } else { "THREE" },
        properties: vec![
            ("hdds.datanode.volume.min.free.space", "1MB"),
            ("ozone.scm.container.size", "1GB"),
            ("ozone.scm.block.size", "4MB"),
            ("ozone.scm.stale.node.interval", "1m"),
            ("ozone.scm.dead.node.interval", "5m"),
        ],
        ..DaemonOptions::default()
    });
    for (disk, n) in disks.iter().zip(1..) {
        let dir = disk.path().display().to_string();
        cluster.set_datanode_property(n, "hdds.datanode.dir", &format!("{dir}/data"));
        if n <= whole {
            cluster.set_datanode_property(n, "ozone.metadata.dirs", &format!("{dir}/metadata"));
        }
    }
    log_failed_reads(&mut cluster);
    cluster.start_servers();
    cluster.start_one(Daemon::Mount);
    cluster
}

/// Freezes a disk under the writers, which end before it is thawed. Returns the number of records of each.
fn hang_under_writers(
    cluster: &Daemons,
    datanode: usize,
    disk: &PowerDisk,
    bucket: &Path,
) -> [u64; WRITERS] {
    let stop = AtomicBool::new(false);
    let counts = [const { AtomicU64::new(0) }; WRITERS];
    std::thread::scope(|scope| {
        let (done, counts, stop) = (SetOnDrop(&stop), &counts, &stop);
        let write = |n| {
            let path = bucket.join(format!("{datanode}-{n}"));
            scope.spawn(move || write_records(&path, n, &counts[n], stop))
        };
        let writers: Vec<_> = (0..WRITERS).map(write).collect();
        let before = period();
        let _frozen = Frozen::new(disk);
        let (first, second) = (period(), period());
        // The datanode notices the hang itself, before any timeout of the others.
        wait_for(TIMEOUT, || {
            write_durably(&bucket.join("new"), &bytes(0, FILE)).unwrap();
            let (_, metrics) = http::get(cluster.http_port(Daemon::Datanode(datanode)), "/prom")?;
            let skips = metrics.contains("datanode_chunks_skipped_total");
            skips
                .then_some(())
                .ok_or("the datanode has not skipped a chunk yet".to_owned())
        });
        await_records(counts);
        drop(done);
        let fsyncs = Vec::from_iter(writers.into_iter().flat_map(|it| it.join().unwrap()));
        println!("disk of datanode {datanode}");
        print_fsyncs(&fsyncs, [before, (before.1, first.1), second]);
        println!("{:>24}: {:?}", "longest read", read_old_files(bucket));
        assert_no_timeout(cluster);
    });
    counts.map(AtomicU64::into_inner)
}

/// Returns the longest time for a file.
fn read_old_files(bucket: &Path) -> Duration {
    let read = |n| {
        let began = Instant::now();
        let content = fs::read(bucket.join(format!("old-{n}"))).unwrap();
        let took = began.elapsed();
        assert!(content == bytes(n as u64, n * FILE), "file {n}");
        took
    };
    (1..=FILES).map(read).max().unwrap()
}

#[test]
fn writers_and_readers_continue_when_any_one_disk_hangs() {
    let disks = [(); 3].map(|()| PowerDisk::new());
    let mut cluster = start(&disks, number("WHOLE", 2));
    let bucket = cluster.bucket("vol", "bucket");
    for n in 1..=FILES {
        write_durably(&bucket.join(format!("old-{n}")), &bytes(n as u64, n * FILE)).unwrap();
    }
    for (disk, datanode) in disks.iter().zip(1..) {
        let counts = hang_under_writers(&cluster, datanode, disk, &bucket);
        // A new mount has a cold cache and an empty exclude list.
        cluster.stop(Daemon::Mount);
        cluster.start_one(Daemon::Mount);
        for (n, count) in counts.into_iter().enumerate() {
            assert_records(&bucket.join(format!("{datanode}-{n}")), n, count);
        }
    }
    cluster.stop_all();
}

#[test]
fn a_volume_fails_when_its_database_cannot_be_written() {
    let disks = [PowerDisk::new()];
    let mut cluster = start(&disks, 0);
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
