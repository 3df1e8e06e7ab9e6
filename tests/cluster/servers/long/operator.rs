//! The long tests of [`crate::operator`].

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use ozone_tests::daemons::is_mounted;
use ozone_tests::power::assert_root;
use ozone_tests::refused::assert_refused;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::operator::STOP_TIMEOUT;

#[test]
fn ctrl_c_and_sigterm_stop_cleanly_and_unmount() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let file = cluster.bucket("vol", "bucket").join("f");
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let content = signal.as_str();
        // Not fsynced: stopping commits it.
        fs::write(&file, content).unwrap();
        assert!(is_mounted(&cluster.mountpoint()));
        cluster.signal(signal);
        cluster.wait_for_exit();
        assert!(!is_mounted(&cluster.mountpoint()));
        assert!(fs::read_dir(cluster.mountpoint()).unwrap().next().is_none());
        cluster.restart();
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
    cluster.stop();
}

#[test]
fn a_second_signal_detaches_a_busy_mount() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    // The shell keeps the mount busy until it reads a line.
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "echo ready; read line"])
        .current_dir(&bucket);
    let mut shell = shell
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut ready = [0; 6];
    shell
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut ready)
        .unwrap();
    fs::write(bucket.join("f"), "content").unwrap();
    cluster.signal(Signal::SIGTERM);
    wait_for(STOP_TIMEOUT, || {
        match cluster.errors().contains("stopping once more") {
            true => Ok(()),
            false => Err(format!(
                "no message about the busy mount: {}",
                cluster.errors()
            )),
        }
    });
    assert!(is_mounted(&cluster.mountpoint()));
    cluster.signal(Signal::SIGINT);
    cluster.wait_for_exit();
    assert!(!is_mounted(&cluster.mountpoint()));
    shell.stdin.take().unwrap().write_all(b"\n").unwrap();
    shell.wait().unwrap();
    cluster.restart();
    assert_eq!(fs::read(bucket.join("f")).unwrap(), b"content");
    cluster.stop();
}

#[test]
fn a_port_in_use_is_reported() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for key in [
        "ozone.om.address",
        "ozone.scm.datanode.address",
        "ozone.om.http-address",
    ] {
        let mut cluster = Cluster::new(ClusterOptions {
            sets: vec![format!("{key}={address}")],
            ..ClusterOptions::default()
        });
        let start = cluster.try_start().expect_err("a refusal");
        assert_refused(&start, &[&address, "in use", key, "--auto-ports"]);
    }
}

#[test]
fn a_read_only_directory_is_reported() {
    assert_root();
    let disk = tempfile::tempdir().unwrap();
    run(
        disk.path(),
        "mount",
        &["-t", "tmpfs", "-o", "size=256m", "none", "."],
    );
    let refusal = std::panic::catch_unwind(|| {
        let mut cluster = Cluster::start(ClusterOptions {
            dir: Some(disk.path().join("data")),
            sets: vec!["hdds.datanode.volume.min.free.space=1MB".to_owned()],
            ..ClusterOptions::default()
        });
        let file = cluster.bucket("vol", "bucket").join("f");
        fs::write(&file, "content").unwrap();
        cluster.stop();
        run(
            disk.path(),
            "mount",
            &["-o", "remount,ro", disk.path().to_str().unwrap()],
        );
        let start = cluster.try_start().expect_err("a refusal");
        assert_refused(&start, &["data", "Read-only file system"]);
        run(
            disk.path(),
            "mount",
            &["-o", "remount,rw", disk.path().to_str().unwrap()],
        );
        cluster.restart();
        assert_eq!(fs::read(&file).unwrap(), b"content");
        cluster.stop();
    });
    run(
        Path::new("/"),
        "umount",
        &["--lazy", disk.path().to_str().unwrap()],
    );
    if let Err(panic) = refusal {
        std::panic::resume_unwind(panic);
    }
}
