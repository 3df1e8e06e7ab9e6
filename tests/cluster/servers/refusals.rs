//! A request that can never succeed fails, and is not retried without end.

use std::fs::File;
use std::io::Write;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::shell::errno;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

const MIB: i64 = 1 << 20;

#[test]
fn fallocate_fails_beyond_the_free_space_and_the_quota() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    let mut file = File::create(cluster.bucket(&vol, "bucket").join("f")).unwrap();
    file.write_all(&bytes(1, 2 << 20)).unwrap();
    let (plain, keep) = (FallocateFlags::empty(), FallocateFlags::FALLOC_FL_KEEP_SIZE);
    for mode in [plain, keep, FallocateFlags::FALLOC_FL_ZERO_RANGE] {
        assert_eq!(fallocate(&file, mode, 0, 1 << 50), Err(Errno::ENOSPC));
    }
    cluster.sh(&format!("bucket setquota {vol}/bucket --space-quota 3MB"));
    assert_eq!(fallocate(&file, plain, 0, 3 * MIB + 1), Err(Errno::EDQUOT));
    assert_eq!(file.metadata().unwrap().len(), 2 << 20);
    // Written bytes need no more space, and neither does a hole.
    fallocate(&file, plain, 0, 3 * MIB).unwrap();
    fallocate(
        &file,
        keep | FallocateFlags::FALLOC_FL_PUNCH_HOLE,
        0,
        1 << 50,
    )
    .unwrap();
}

#[test]
fn a_block_size_above_the_container_size_is_an_error() {
    let mut cluster = Daemons::new(DaemonOptions {
        properties: vec![
            ("ozone.scm.container.size", "16MB"),
            ("ozone.scm.block.size", "4MB"),
        ],
        ..DaemonOptions::single_replica()
    });
    cluster.start_servers();
    cluster.set("ozone.scm.container.size", "5GB");
    cluster.set("ozone.scm.block.size", "256MB");
    cluster.start_one(Daemon::Mount);
    let path = cluster.bucket("vol", "bucket").join("f");
    assert_eq!(
        errno(write_durably(&path, &bytes(1, 100_000))),
        Errno::EINVAL
    );
    wait_for(std::time::Duration::from_secs(60), || {
        let log = cluster.log(Daemon::Mount);
        log.contains("within ozone.scm.container.size")
            .then_some(())
            .ok_or(log)
    });
}
