//! The data of a single datanode gains replicas when the cluster grows.

use std::fs::{self, File};
use std::io::Write;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::scms::TIMEOUT;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

fn wait_for_three_copies(cluster: &Daemons) {
    wait_for(TIMEOUT, || {
        let mut findings = cluster.doctor().findings();
        findings.retain(|it| !it.is_slowness_notice());
        findings
            .is_empty()
            .then_some(())
            .ok_or(format!("{findings:?}"))
    });
}

#[test]
fn files_snapshots_and_open_files_outlive_the_first_datanode() {
    let mut cluster = Daemons::start(DaemonOptions {
        properties: vec![("ozone.scm.min.replication", "THREE")],
        ..DaemonOptions::single_replica()
    });
    let (bucket, content) = (cluster.bucket("vol", "bucket"), bytes(1, 400_000));
    write_durably(&bucket.join("deleted"), &content).unwrap();
    cluster.succeed(&["sh", "snapshot", "create", "vol/bucket", "snap"]);
    fs::remove_file(bucket.join("deleted")).unwrap();
    let mut open = File::create(bucket.join("open")).unwrap();
    open.write_all(&content[..200_000]).unwrap();
    open.sync_all().unwrap();

    for _ in 0..3 {
        let n = cluster.add_datanode();
        cluster.start_one(Daemon::Datanode(n));
    }
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    wait_for_three_copies(&cluster);
    open.write_all(&content[200_000..]).unwrap();
    open.sync_all().unwrap();
    drop(open);
    write_durably(&bucket.join("new"), &content).unwrap();
    wait_for_three_copies(&cluster);
    cluster.assert_fsck_passes("/");

    cluster.kill9(Daemon::Datanode(1));
    for key in [".snapshot/snap/deleted", "open", "new"] {
        let read = cluster.ozone(&["fs", "-cat", &format!("/vol/bucket/{key}")]);
        assert!(read.stdout == content, "{key}");
    }
}
