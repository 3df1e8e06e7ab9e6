//! The long tests of [`crate::open_files`].

use std::fs::{self, File};
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::cluster::binary;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, metrics};

#[test]
fn no_operation_loses_a_write_or_widens_a_right() {
    let sets = [
        "ozone.acl.enabled=true",
        "ozone.om.snapshot.rename.allowed=true",
        "ozone.lifecycle.day=100ms",
        "ozone.lifecycle.service.interval=1s",
        "ozone.om.conversion.delay=1s",
        "ozone.block.deleting.service.interval=1s",
        "ozone.snapshot.deleting.service.interval=1s",
    ];
    let cluster = Cluster::start(ClusterOptions {
        datanodes: 5,
        sets: sets.map(String::from).to_vec(),
        ..Default::default()
    });
    let (second, other) = (cluster.mount_again(), S3::of(&cluster, "bin"));
    S3::of(&cluster, "root").script_with(
        "open_files.py",
        &[
            binary().to_str().unwrap(),
            cluster.om_address(),
            &cluster.om_http().to_string(),
            cluster.mountpoint().to_str().unwrap(),
            second.path().to_str().unwrap(),
            &other.id,
            &other.secret,
        ],
    );
}

#[test]
fn a_copy_onto_itself_fails_if_a_writer_opens_the_file_before_its_commit() {
    const FILE: &str = "/vol/bucket/log";
    let cluster = Daemons::start(DaemonOptions::default());
    let path = cluster.bucket("vol", "bucket").join("log");
    fs::write(&path, vec![7; 200_000]).unwrap();
    // The copy gets the redundancy of the bucket, so it must read and write the data.
    cluster.succeed(&["sh", "key", "rewrite", "-t", "RATIS", "-r", "ONE", FILE]);
    let signal = |it| {
        cluster
            .datanode_numbers()
            .for_each(|n| cluster.signal(Daemon::Datanode(n), it))
    };
    signal(Signal::SIGSTOP);
    let line = ["fs", "-cp", "-f", FILE, FILE];
    let copy = cluster
        .command(&line)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_for(Duration::from_secs(60), || {
        let labels = ["op=\"CopyKeyPage\"".to_owned()];
        match metrics::sum(cluster.http_port(Daemon::Om), "om_requests_total", &labels) {
            0 => Err("the copy has not begun".to_owned()),
            _ => Ok(()),
        }
    });
    let mut writer = File::options().append(true).open(&path).unwrap();
    signal(Signal::SIGCONT);
    let output = copy.wait_with_output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("a mount is writing"),
        "{output:?}"
    );
    writer.write_all(b"line").unwrap();
    drop(writer);
    cluster.succeed(&line);
    assert_eq!(fs::read(&path).unwrap()[199_999..], *b"\x07line");
}
