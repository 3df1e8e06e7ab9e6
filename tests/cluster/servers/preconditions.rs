//! Startup checks of directories, addresses and settings. A failed check names the problem and loses no data.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::refused::assert_refused;
use ozone_tests::{Cluster, ClusterOptions, Refused};

#[test]
fn a_missing_om_database_prevents_startup_until_it_is_restored() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let path = cluster.bucket("vol", "bucket").join("f");
    fs::write(&path, "content").unwrap();
    cluster.stop();
    let data = cluster.dir().join("om/data");
    let aside = cluster.dir().join("om/aside");
    fs::rename(&data, &aside).unwrap();
    let logs = cluster.dir().join("om/ratis").display().to_string();
    let refused = cluster.try_start().expect_err("a refusal");
    assert_refused(&refused, &[data.to_str().unwrap(), &logs]);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    cluster.restart();
    assert_eq!(fs::read_to_string(&path).unwrap(), "content");
    cluster.stop();
    let counted = fs::read_to_string(data.join("omMetrics")).unwrap();
    assert!(counted.starts_with(r#"{"numKeys":"#), "{counted}");
}

#[test]
fn http_is_restricted_to_loopback_without_security() {
    for key in ["ozone.om.http-address", "ozone.scm.http-address"] {
        let mut cluster = Cluster::new(ClusterOptions::single_replica());
        cluster.set(&format!("{key}=0.0.0.0:0"));
        let refused = cluster.try_start().expect_err("a refusal");
        assert_refused(&refused, &[key, "0.0.0.0:0", "ozone.security.enabled"]);
    }
}

#[test]
fn a_port_in_use_is_reported_before_formatting() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // A default port. If the bind fails, another process holds the port, which serves as well.
    let _taken = TcpListener::bind("127.0.0.1:9860");
    let output = Command::new(binary())
        .args(["up", "--dir", data.to_str().unwrap()])
        .env_remove("OZONE_CONF_DIR")
        .output()
        .unwrap();
    let words = ["cannot listen on 127.0.0.1", "--auto-ports"];
    assert_refused(&Refused::from(&output), &words);
    for created in ["scm", "om", "datanode-1"] {
        assert!(!data.join(created).exists(), "{created}");
    }
}

#[test]
fn invalid_mount_arguments_are_refused_before_formatting() {
    let dir = tempfile::tempdir().unwrap();
    let (data, busy) = (dir.path().join("data"), dir.path().join("busy"));
    fs::create_dir_all(busy.join("precious")).unwrap();
    let (data, busy) = (data.to_str().unwrap(), busy.to_str().unwrap());
    for (mount, option, words) in [
        (busy, "allow_other", "precious"),
        ("/proc/missing", "allow_other", "does not exist"),
        (busy, "nonsense", "nonsense"),
    ] {
        let up = ["up", "--auto-ports", "--dir", data, "--mount", mount];
        let output = Command::new(binary())
            .args([&up[..], &["-o", option]].concat())
            .env_remove("OZONE_CONF_DIR")
            .output()
            .unwrap();
        assert_refused(&Refused::from(&output), &[words]);
        for created in ["scm", "om", "datanode-1"] {
            assert!(!Path::new(data).join(created).exists(), "{created}");
        }
    }
}

#[test]
fn up_creates_a_default_directory_and_its_mount_point() {
    let dir = tempfile::tempdir().unwrap();
    // The setting ends the start before it mounts.
    let output = Command::new(binary())
        .args(["up", "--auto-ports", "--mount", "new/mount"])
        .args(["--set", "ozone.scm.http-address=0.0.0.0:0"])
        .env_remove("OZONE_CONF_DIR")
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert_refused(&Refused::from(&output), &["ozone.scm.http-address"]);
    for created in ["ozone-data", "new/mount"] {
        assert!(dir.path().join(created).is_dir(), "{created}");
    }
}

#[test]
fn output_that_cannot_be_written_is_an_error() {
    for words in [
        &["getconf", "confKey", "ozone.om.address"][..],
        &["getconf", "list"],
        &["version"],
    ] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = Command::new(binary())
            .args(words)
            .env_remove("OZONE_CONF_DIR")
            .stdout(full)
            .output()
            .unwrap();
        assert_refused(&Refused::from(&output), &["No space left on device"]);
    }
}
