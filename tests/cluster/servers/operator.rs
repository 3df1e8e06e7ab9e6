//! Errors that operators meet: invalid names and addresses, busy ports and mount points, missing FUSE, and read-only
//! directories. Also covers shutdown.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::daemons::is_mounted;
use ozone_tests::power::assert_root;
use ozone_tests::refused::assert_refused;
use ozone_tests::shell::{errno, run};
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons, Refused};

pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(30);

fn refused(output: &Output, words: &[&str]) {
    assert_refused(&Refused::from(output), words);
}

#[test]
fn bad_names_and_addresses_are_refused_by_shell_and_mount_alike() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let local = cluster.scratch().join("local");
    fs::write(&local, "content").unwrap();
    let local = local.to_str().unwrap();
    let long = "n".repeat(256);

    refused(
        &cluster.ozone(&["sh", "volume", "create", "/UPPER"]),
        &["INVALID_VOLUME_NAME", "upper-case"],
    );
    refused(
        &cluster.ozone(&["sh", "volume", "create", "/vol"]),
        &["VOLUME_ALREADY_EXISTS"],
    );
    refused(
        &cluster.ozone(&["sh", "bucket", "create", "/vol/no_good"]),
        &["INVALID_BUCKET_NAME"],
    );
    assert_eq!(
        cluster
            .ozone(&["sh", "bucket", "create", "/vol/a/b"])
            .status
            .code(),
        Some(2)
    );
    refused(
        &cluster.ozone(&["sh", "key", "put", "/vol/missing/key", local]),
        &["BUCKET_NOT_FOUND"],
    );
    refused(
        &cluster.ozone(&["sh", "key", "cat", "/vol/bucket/missing"]),
        &["KEY_NOT_FOUND"],
    );
    let key = format!("/vol/bucket/{long}");
    refused(
        &cluster.ozone(&["sh", "key", "put", &key, local]),
        &["NAME_TOO_LONG"],
    );
    let address = [
        "--set",
        "ozone.om.address=127.0.0.1:port",
        "sh",
        "volume",
        "list",
    ];
    refused(
        &cluster.ozone(&address),
        &["ozone.om.address", "127.0.0.1:port"],
    );

    let mount = cluster.mountpoint();
    assert_eq!(errno(fs::create_dir(mount.join("UPPER"))), Errno::EINVAL);
    // The application gets only an errno, so the mount logs the violated rule.
    assert!(cluster.log().contains("upper-case"), "{}", cluster.log());
    assert_eq!(
        errno(fs::create_dir(mount.join("vol/no_good"))),
        Errno::EINVAL
    );
    assert_eq!(
        errno(File::create(mount.join("vol/missing/key"))),
        Errno::ENOENT
    );
    assert_eq!(errno(File::create(bucket.join(&long))), Errno::ENAMETOOLONG);
    fs::write(bucket.join("exists"), "old").unwrap();
    assert_eq!(
        errno(File::create_new(bucket.join("exists"))),
        Errno::EEXIST
    );
    fs::write(bucket.join("other"), "other").unwrap();
    let rename = ["sh", "key", "rename", "/vol/bucket", "other", "exists"];
    refused(&cluster.ozone(&rename), &["KEY_ALREADY_EXISTS"]);
    // The rejected requests had no effect.
    let names: Vec<_> = fs::read_dir(&bucket)
        .unwrap()
        .map(|e| e.unwrap().file_name())
        .collect();
    assert_eq!(names, ["exists", "other"]);
    assert_eq!(fs::read(bucket.join("exists")).unwrap(), b"old");
    cluster.stop();
}

#[test]
fn an_inaccessible_dev_fuse_is_reported_with_a_remedy() {
    assert_root();
    let cluster = Cluster::new(ClusterOptions::default());
    let up = cluster.up();
    // The same command, where /dev/fuse is on a filesystem without devices.
    let script = "mount --make-rprivate / && mount -t tmpfs -o nodev none /dev \
        && mknod /dev/null c 1 3 && mknod /dev/urandom c 1 9 && mknod /dev/fuse c 10 229 \
        && exec \"$0\" \"$@\"";
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script])
        .arg(up.get_program())
        .args(up.get_args())
        .stdin(Stdio::piped())
        .output()
        .unwrap();
    refused(&output, &["/dev/fuse may not be opened", "--device"]);
}

#[test]
fn a_mount_point_that_is_mounted_already_is_refused() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(ozone_tests::cluster::binary())
        .args(["up", "--auto-ports", "--datanodes", "1", "--dir"])
        .arg(dir.path())
        .arg("--mount")
        .arg(cluster.mountpoint())
        .output()
        .unwrap();
    refused(
        &output,
        &[cluster.mountpoint().to_str().unwrap(), "mounted"],
    );
    assert!(is_mounted(&cluster.mountpoint()));
    cluster.stop();
}

#[test]
fn a_missing_dev_fuse_is_reported_with_a_remedy() {
    assert_root();
    let cluster = Cluster::new(ClusterOptions::default());
    let up = cluster.up();
    // The same command, where /dev has nothing but null.
    let script = "mount --make-rprivate / && mount -t tmpfs none /dev && mknod /dev/null c 1 3 && exec \"$0\" \"$@\"";
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script])
        .arg(up.get_program())
        .args(up.get_args())
        .output()
        .unwrap();
    refused(&output, &["/dev/fuse does not exist", "modprobe fuse"]);
    assert!(
        Path::new("/dev/fuse").exists(),
        "the test hid /dev/fuse outside its namespace"
    );
}

#[test]
fn servers_report_a_read_only_disk_and_start_once_it_is_writable() {
    let mut cluster = Daemons::start(DaemonOptions::single_replica());
    let file = cluster.bucket("vol", "bucket").join("f");
    fs::write(&file, "content").unwrap();
    cluster.stop_all();
    let dir = cluster.dir().to_str().unwrap().to_owned();
    let mount = |args: &[&str]| run(Path::new("/"), "mount", &[args, &[dir.as_str()]].concat());
    mount(&["--bind", &dir]);
    mount(&["-o", "remount,bind,ro"]);
    let servers = [Daemon::Scm, Daemon::Om, Daemon::Datanode(1)];
    let refusals = servers.map(|server| cluster.refused(server));
    run(Path::new("/"), "umount", &[&dir]);
    for refusal in &refusals {
        assert_refused(refusal, &[&dir, "Read-only file system"]);
    }
    for server in servers {
        cluster.start_one(server);
    }
    cluster.start_one(Daemon::Mount);
    assert_eq!(fs::read(&file).unwrap(), b"content");
    cluster.stop_all();
}
