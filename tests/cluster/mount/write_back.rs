//! Write-back under a directory delegation: buffered changes are durable after fsync, and always visible to other clients.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{RenameFlags, renameat2};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn content(n: usize) -> String {
    format!("content of {n}")
}

/// Creates a directory of small files, without fsync.
pub(crate) fn populate(dir: &Path, files: usize) {
    fs::create_dir(dir).unwrap();
    write_files(dir, files);
}

pub(crate) fn write_files(dir: &Path, files: usize) {
    for n in 0..files {
        fs::write(dir.join(n.to_string()), content(n)).unwrap();
    }
}

pub(crate) fn check(dir: &Path, files: usize) {
    let mut names: Vec<usize> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .map(|name| name.parse().unwrap())
        .collect();
    names.sort_unstable();
    assert!(names.into_iter().eq(0..files));
    for n in 0..files {
        assert_eq!(
            fs::read_to_string(dir.join(n.to_string())).unwrap(),
            content(n)
        );
    }
}

#[test]
fn buffered_changes_are_immediately_visible_to_other_clients() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let here = cluster.bucket(&vol, "bucket");
    let second = cluster.mount_again();
    let there = second.path().join(format!("{vol}/bucket"));
    for round in 0..3 {
        // Cache a negative entry on the second mount.
        let name = format!("dir{round}");
        assert!(!there.join(&name).exists());
        cluster.await_delegation(&here);
        populate(&here.join(&name), 50);
        check(&there.join(&name), 50);

        cluster.await_delegation(&here);
        let key = format!("key{round}");
        fs::write(here.join(&key), content(round)).unwrap();
        let out = cluster.ozone(&["sh", "key", "cat", &format!("/{vol}/bucket/{key}")]);
        assert_eq!(String::from_utf8_lossy(&out.stdout), content(round));
    }
}

#[test]
fn fsync_of_the_mount_point_makes_everything_durable() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    populate(&bucket.join("dir"), 200);
    File::open(cluster.mountpoint())
        .unwrap()
        .sync_all()
        .unwrap();
    cluster.kill9();
    cluster.restart();
    check(&bucket.join("dir"), 200);
}

#[test]
fn rename_exchange_preserves_buffered_content() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    let at = |name: &str| bucket.join(name);
    fs::write(at("new"), "old").unwrap();
    let mut log = File::create(at("log")).unwrap();
    cluster.await_delegation(&bucket);
    fs::write(at("conf"), "new").unwrap();
    log.write_all(b"line").unwrap();
    for (from, to) in [("new", "conf"), ("new", "log")] {
        let here = nix::fcntl::AT_FDCWD;
        renameat2(here, &at(from), here, &at(to), RenameFlags::RENAME_EXCHANGE).unwrap();
    }
    drop(log);
    // Access from a second mount forces the first to commit its buffered changes.
    let second = cluster.mount_again();
    let there = second.path().join(format!("{vol}/bucket"));
    for (name, content) in [("conf", "old"), ("log", "new"), ("new", "line")] {
        wait_for(COMMIT_TIMEOUT, || {
            match fs::read_to_string(there.join(name)) {
                Ok(found) if found == content => Ok(()),
                other => Err(format!("{name}: {other:?}")),
            }
        });
    }
}
