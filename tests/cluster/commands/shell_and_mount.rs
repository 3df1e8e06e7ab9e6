//! The shell and the mount agree on owners, free space, renames and recursive deletes.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nix::sys::statvfs::statvfs;
use nix::unistd::User;
use ozone_tests::cluster::binary;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) fn succeed(cluster: &Cluster, args: &[&str]) -> String {
    let output = cluster.ozone(args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs the shell and replies to its prompt with `answer`.
pub(crate) fn run_with_answer(cluster: &Cluster, args: &[&str], answer: &str) -> Output {
    let mut child = Command::new(binary())
        .arg("--set")
        .arg(format!("ozone.om.address={}", cluster.om_address()))
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(answer.as_bytes()).unwrap();
    drop(stdin);
    child.wait_with_output().expect("wait for the process")
}

/// The name of a user, or the number if the system has no name for it.
pub(crate) fn user_name(uid: u32) -> String {
    let user = User::from_uid(uid.into()).unwrap();
    user.map_or_else(|| uid.to_string(), |user| user.name)
}

/// Returns the total and available bytes of the filesystem at `path`.
fn disk_space(path: &Path) -> (u64, u64) {
    let found = statvfs(path).unwrap();
    let unit = found.fragment_size();
    (found.blocks() * unit, found.blocks_available() * unit)
}

#[test]
fn df_accounts_for_replicas_on_the_same_disk() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let three = cluster.bucket(&vol, "three");
    succeed(
        &cluster,
        &["sh", "bucket", "create", &format!("{vol}/one"), "-r", "ONE"],
    );
    let one = cluster.mountpoint().join(format!("{vol}/one"));
    let (disk, _) = disk_space(cluster.dir());
    for (path, replicas) in [(cluster.mountpoint(), 3), (three, 3), (one, 1)] {
        let (all, available) = disk_space(&path);
        let (_, left) = disk_space(cluster.dir());
        let path = path.display();
        assert!(all <= disk / replicas, "{path}: {all} of {disk}");
        assert!(all > disk / replicas / 2, "{path}: {all} of {disk}");
        // Concurrent tests use the same disk.
        let slack = 2 << 30;
        assert!(
            available <= (left + slack) / replicas,
            "{path}: {available} of {left}"
        );
    }
}

#[test]
fn an_open_file_stays_writable_after_a_rename_by_the_shell() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let mut file = fs::File::create(bucket.join("a")).unwrap();
    let mut write = |text: &str| {
        file.write_all(text.as_bytes()).unwrap();
        file.sync_all().unwrap();
    };
    let rename = |from, to| {
        succeed(
            &cluster,
            &["sh", "key", "rename", &format!("{vol}/bucket"), from, to],
        )
    };
    write("one ");
    rename("a", "b");
    write("two ");
    fs::rename(bucket.join("b"), bucket.join("c")).unwrap();
    write("three ");
    rename("c", "d");
    write("four");
    let all = "one two three four";
    assert_eq!(fs::read_to_string(bucket.join("d")).unwrap(), all);
    assert_eq!(
        succeed(&cluster, &["sh", "key", "cat", &format!("{vol}/bucket/d")]),
        all
    );
}

#[test]
fn a_bucket_without_a_layout_takes_the_configured_one() {
    let mut cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.default.bucket.layout=OBJECT_STORE".to_owned()],
        ..ClusterOptions::single_replica()
    });
    cluster.sh("volume create vol");
    for (bucket, option, layout) in [
        ("plain", "", "OBJECT_STORE"),
        ("tree", " -l FILE_SYSTEM_OPTIMIZED", "FILE_SYSTEM_OPTIMIZED"),
    ] {
        cluster.sh(&format!("bucket create vol/{bucket}{option}"));
        let info = cluster.sh(&format!("bucket info vol/{bucket}"));
        assert!(info.contains(layout), "{info}");
    }
    cluster.stop();
}
