//! User data never prevents startup. A start that cannot succeed fails early, reports why, and does not affect the next
//! start.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::corrupt::{await_log_with_commit, find};
use ozone_tests::ports::free_ports;
use ozone_tests::refused::assert_refused;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Refused};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn assert_failed(output: &Output, words: &[&str]) {
    assert_refused(&Refused::from(output), words);
}

pub(crate) fn ozone(args: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(args).env_remove("OZONE_CONF_DIR");
    command.output().expect("the binary starts")
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries
        .map(|e| e.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn startup_removes_probe_leftovers_and_keeps_user_volumes() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    assert!(names(&cluster.mountpoint()).is_empty());
    let kept = ["ozone-up-probe", "ozone-up-probe-00112233445566ff"];
    for volume in kept {
        fs::write(cluster.bucket(volume, "mine").join("file"), "content").unwrap();
    }
    // Simulate the leftovers of a probe that was killed at each stage.
    cluster.bucket("ozone-up-probe-00112233445566aa", "probe");
    let written = cluster.bucket("ozone-up-probe-00112233445566bb", "probe");
    fs::write(written.join("probe"), vec![1; 64 << 10]).unwrap();
    fs::create_dir(cluster.mountpoint().join("ozone-up-probe-00112233445566cc")).unwrap();
    cluster.stop();
    cluster.restart();
    assert_eq!(names(&cluster.mountpoint()), kept);
    for volume in kept {
        let file = cluster.mountpoint().join(volume).join("mine/file");
        assert_eq!(fs::read(file).unwrap(), b"content");
    }
    cluster.stop();
}

#[test]
fn a_first_start_logs_the_om_and_scm_once_as_members() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let count = wait_for(ozone_tests::scms::TIMEOUT, || {
        let log = cluster.log();
        Some(log.matches(" a member id=").count())
            .filter(|it| *it >= 2)
            .ok_or(log)
    });
    assert_eq!(count, 2);
}

#[test]
fn a_start_that_fails_records_no_ports() {
    let address = ("127.0.0.1", free_ports(1)[0]);
    let taken = TcpListener::bind(address).unwrap();
    let mut cluster = Cluster::new(ClusterOptions {
        sets: vec![format!("ozone.om.address={}:{}", address.0, address.1)],
        ..ClusterOptions::single_replica()
    });
    let refused = cluster.try_start().expect_err("a refusal");
    assert_refused(&refused, &["ozone.om.address", "--auto-ports"]);
    let ports = cluster.dir().join("ports.properties");
    assert!(!ports.exists(), "{:?}", fs::read_to_string(&ports));
    drop(taken);
    cluster.restart();
    assert!(ports.exists());
    cluster.stop();
}

#[test]
fn restarting_with_fewer_datanodes_is_refused() {
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::single_replica()
    });
    cluster.stop();
    let dir = cluster.dir().to_str().unwrap();
    let output = ozone(&["up", "--auto-ports", "--dir", dir, "--datanodes", "1"]);
    assert_failed(&output, &[dir, "3 datanodes", "--datanodes 1"]);
}

#[test]
fn a_missing_datanode_directory_is_not_silently_recreated() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let file = cluster.bucket("vol", "bucket").join("f");
    fs::write(&file, vec![7; 1 << 20]).unwrap();
    cluster.stop();
    let (here, away) = (
        cluster.dir().join("datanode-1"),
        cluster.dir().join("elsewhere"),
    );
    fs::rename(&here, &away).unwrap();
    let refused = cluster.try_start().expect_err("a refusal");
    let name = here.display().to_string();
    assert_refused(&refused, &[&name, "is missing", "mkdir"]);
    assert!(!here.exists());
    fs::rename(&away, &here).unwrap();
    cluster.restart();
    assert!(fs::read(&file).unwrap() == vec![7; 1 << 20], "wrong data");
    cluster.stop();
}

pub(crate) fn pipeline_log(cluster: &Cluster) -> PathBuf {
    await_log_with_commit(&cluster.dir().join("datanode-1/ratis"))
}

#[test]
fn unused_settings_warn_once() {
    let idle = [
        "ozone.client.checksum.type=MD5",
        "ozone.recon.om.db.dir=/r",
        "hdds.block.token.enabled=false",
    ];
    let set = idle.map(|pair| format!("--set={pair}"));
    let output = ozone(&[
        "getconf",
        "confKey",
        "ozone.om.address",
        &set[0],
        &set[1],
        &set[2],
    ]);
    assert_eq!(output.stdout, b"127.0.0.1:9862\n");
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    for pair in idle {
        let key = pair.split('=').next().unwrap();
        assert!(text.contains(key), "{text}");
    }
}

#[test]
fn an_unusable_directory_is_reported_with_its_key() {
    let dirs = ["--set", "ozone.metadata.dirs=/proc/no/such"];
    for server in [&["scm", "--init"][..], &["om", "--init"]] {
        let output = ozone(&[&dirs[..], server].concat());
        assert_failed(&output, &["ozone.metadata.dirs", "/proc/no/such"]);
    }
}

#[test]
fn a_log_without_its_segments_is_refused_at_once() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    cluster.bucket("vol", "bucket");
    cluster.kill9();
    let is_segment = |path: &Path| {
        path.file_name()
            .is_some_and(|n| n.to_str().unwrap().starts_with("log_"))
    };
    for segment in find(&cluster.dir().join("om/ratis"), &is_segment) {
        fs::remove_file(segment).unwrap();
    }
    let refused = cluster.try_start().expect_err("a refusal");
    assert_refused(&refused, &["ozone.om.ratis.storage.dir", "no entry"]);
}

#[test]
fn a_malformed_configuration_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ozone-site.xml");
    let slip = "<configuration>\n<propertie><name>ozone.om.address</name><value>h:1</value></propertie></configuration>";
    for (content, word) in [
        ("", "<configuration>"),
        ("hello", "hello"),
        ("{\"json\": true}", "json"),
        (slip, "line 2"),
    ] {
        fs::write(&file, content).unwrap();
        let path = file.to_str().unwrap();
        let output = ozone(&["--conf", path, "getconf", "confKey", "ozone.om.address"]);
        assert_failed(&output, &[path, word]);
    }
}

#[test]
fn mounting_a_non_om_address_reports_the_address() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let ports = fs::read_to_string(cluster.dir().join("ports.properties")).unwrap();
    let port = ports
        .lines()
        .find_map(|line| line.strip_prefix("ozone.scm.block.client.address="));
    let scm = format!("127.0.0.1:{}", port.unwrap());
    let output = ozone(&["mount", &scm, "/no/such/directory"]);
    assert_failed(&output, &[&scm, "ozone.om.address"]);
}

#[test]
fn make_up_tolerates_the_stale_mount_of_a_killed_cluster() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    cluster.kill9();
    let set = |key: &str, value: &Path| format!("{key}={}", value.display());
    let created = Command::new("make")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap())
        // Without building anything, and with `true` as the binary.
        .args(["--old-file=build", "up", "BIN=true"])
        .arg(set("DIR", cluster.dir()))
        .arg(set("MOUNT", &cluster.mountpoint()))
        .output()
        .unwrap();
    assert!(created.status.success(), "{created:?}");
    cluster.restart();
    cluster.stop();
}

#[test]
fn a_late_startup_failure_shuts_down_cleanly() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    cluster.stop();
    let before = cluster.log().len();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.set(&format!(
        "ozone.om.http-address={}",
        taken.local_addr().unwrap()
    ));
    let refused = cluster.try_start().expect_err("a refusal");
    assert_refused(&refused, &["ozone.om.http-address"]);
    let log = cluster.log();
    assert!(!log[before..].contains("ERROR"), "{}", &log[before..]);
}

#[test]
fn usage_lists_the_commands_and_version_shows_the_revision() {
    let bare = ozone(&[]);
    assert_eq!(bare.status.code(), Some(1));
    assert!(String::from_utf8(bare.stderr).unwrap().contains("datanode"));
    let version = String::from_utf8(ozone(&["version"]).stdout).unwrap();
    assert!(version.contains("Revision: "), "{version}");
}
