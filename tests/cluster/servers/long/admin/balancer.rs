//! The container balancer.

use std::fs::File;
use std::io::Read;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use ozone_tests::{Daemon, blocks};

use ozone_tests::Daemons;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;

use super::close_containers;
use crate::admin::{
    FILE_SIZE, TIMEOUT, admin, assert_admin_refused, assert_files, await_value, json, list,
    options, uuid, write_file,
};

const FILES: u64 = 6;
/// The datanodes are nearly empty. A container is at least this many percent of a disk of up to 1 TB.
const START: &str = "containerbalancer start --threshold 0.00005";

#[test]
fn the_balancer_fills_a_new_datanode_within_its_limits_while_a_mount_reads() {
    let mut cluster = Daemons::new(options(2, "ONE"));
    cluster.succeed(&["scm", "--init"]);
    cluster.start_one(Daemon::Scm);
    cluster.succeed(&["om", "--init"]);
    for daemon in [Daemon::Om, Daemon::Datanode(1), Daemon::Mount] {
        cluster.start_one(daemon);
    }
    for n in 0..FILES {
        write_file(&cluster, "bucket", n);
        close_containers(&cluster, n..n + 1);
    }
    let read_all = |cluster: &Daemons| {
        for n in 0..FILES {
            let (mut file, mut content) = (
                File::open(cluster.mountpoint().join(format!("vol/bucket/{n}"))).unwrap(),
                Vec::new(),
            );
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
            file.read_to_end(&mut content).unwrap();
            assert!(content == bytes(n, FILE_SIZE), "file {n}");
        }
    };
    read_all(&cluster);
    cluster.start_one(Daemon::Datanode(2));
    let new = uuid(&cluster, 2);
    assert_admin_refused(&cluster, "containerbalancer start -t 100", &["Threshold"]);
    assert!(
        list(
            &cluster,
            &format!("{START} --dry-run --exclude-datanodes {new}")
        )
        .is_empty()
    );
    assert_eq!(list(&cluster, &format!("{START} --dry-run")).len(), 3);
    assert_eq!(blocks::used(&cluster.data_dir(2)), 0);

    admin(&cluster, &format!("{START} -s 2MB -i 1"));
    await_value(
        &cluster,
        "containerbalancer status",
        "/stopReason",
        "The number of iterations is reached.",
    );
    assert_eq!(
        json(&cluster, "containerbalancer status")["movedContainers"],
        1
    );

    admin(&cluster, &format!("{START} -s 2MB"));
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    wait_for(TIMEOUT, || {
        read_all(&cluster);
        let status = admin(&cluster, "containerbalancer status --verbose");
        status.contains("Stop reason").then_some(()).ok_or(status)
    });
    for node in 0..2 {
        await_value(
            &cluster,
            "datanode usageinfo",
            &format!("/{node}/containerCount"),
            FILES / 2,
        );
    }
    read_all(&cluster);
    assert_files(&cluster, "bucket", 0..FILES);
}
