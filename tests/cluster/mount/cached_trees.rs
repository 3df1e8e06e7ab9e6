//! Listings, lookups and opens that the mount serves from its memory, and the limit of that memory.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::Mode;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, shell};

use crate::queued_names::within_requests;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn written_files_are_read_without_requests() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    within_requests(&cluster, &bucket, (&["Open", "GetExtents"], 10), |dir| {
        let path = |n: u64| dir.join(n.to_string());
        (0..300).for_each(|n| fs::write(path(n), bytes(n, 4096)).unwrap());
        for _ in 0..2 {
            (0..300).for_each(|n| assert!(fs::read(path(n)).unwrap() == bytes(n, 4096)));
            File::open(dir).unwrap().sync_all().unwrap();
        }
    });
}

#[test]
fn a_cached_name_of_a_snapshot_ends_with_its_deletion_or_renaming() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.om.snapshot.rename.allowed=true".into()],
        ..ClusterOptions::single_replica()
    });
    let root = cluster.bucket("vol", "tree");
    let past = |name: &str| root.join(".snapshot").join(name);
    let read = |name| fs::read_to_string(past(name).join("file"));
    let cache = |name| {
        wait_for(TIMEOUT, || {
            let before = cluster.om_requests("Lookup");
            read(name).unwrap();
            let is_cached = cluster.om_requests("Lookup") == before;
            is_cached.then_some(()).ok_or("a lookup".into())
        })
    };
    let remotely = || drop(cluster.sh("snapshot delete /vol/tree last"));
    let locally = || fs::remove_dir(past("last")).unwrap();
    let by_renaming = || drop(cluster.sh("snapshot rename /vol/tree last older"));
    let ends: [&dyn Fn(); 3] = [&remotely, &locally, &by_renaming];
    for (day, end) in ends.into_iter().enumerate() {
        fs::write(root.join("file"), day.to_string()).unwrap();
        cluster.sh("snapshot create /vol/tree last");
        assert_eq!(read("last").unwrap(), day.to_string());
        cache("last");
        end();
        assert_eq!(read("last").unwrap_err().kind(), ErrorKind::NotFound);
    }
    assert_eq!(read("older").unwrap(), "2");
}

/// Opens `path` until that needs no request.
pub(crate) fn open_locally(cluster: &Cluster, path: &Path) -> File {
    wait_for(TIMEOUT, || {
        let before = cluster.om_requests("Open");
        let file = File::open(path).unwrap();
        match cluster.om_requests("Open") == before {
            true => Ok(file),
            false => Err("the open was sent to the OM".to_owned()),
        }
    })
}

#[test]
fn a_removed_file_can_be_reopened_only_while_it_can_be_read() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let here = cluster.bucket(&vol, "bucket");
    write_durably(&here.join("file"), b"content").unwrap();
    let second = cluster.mount_again();
    let there = second.path().join(format!("{vol}/bucket/file"));
    // Like a process between its lookup and its open.
    let found = open(&there, OFlag::O_PATH, Mode::empty()).unwrap();
    let holder = File::open(&there).unwrap();
    fs::remove_file(here.join("file")).unwrap();
    // The reply leases the orphan.
    assert_eq!(holder.metadata().unwrap().nlink(), 0);
    drop(holder);
    let link = format!("/proc/self/fd/{}", found.as_raw_fd());
    let refusal = wait_for(TIMEOUT, || match File::open(&link) {
        Ok(_) => Err("the mount opens the file, although nothing keeps it".to_owned()),
        Err(error) => Ok(error),
    });
    assert_eq!(refusal.kind(), ErrorKind::StaleNetworkFileHandle);
}

#[test]
fn an_open_under_a_directory_delegation_sees_the_buffered_writes_of_another_mount() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let here = cluster.bucket(&vol, "bucket");
    let second = cluster.mount_again();
    let mut writer = File::create(second.path().join(format!("{vol}/bucket/log"))).unwrap();
    for round in 1..=3 {
        writer.write_all(b"x").unwrap();
        fs::metadata(here.join("log")).unwrap();
        cluster.await_delegation(&here);
        fs::metadata(here.join("log")).unwrap();
        writer.write_all(b"y").unwrap();
        assert_eq!(
            fs::read_to_string(here.join("log")).unwrap(),
            "xy".repeat(round)
        );
    }
}

/// Whether the kernel can be asked to forget inodes.
pub(crate) fn kernel_prunes() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = release
        .split(['.', '-'])
        .map_while(|n| n.parse::<u32>().ok());
    version.take(2).ge([6, 18])
}

#[test]
fn a_mount_evicts_the_inodes_of_snapshots_unless_they_are_open() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    cluster.await_delegation(&bucket);
    (0..500).for_each(|n| drop(File::create(bucket.join(n.to_string())).unwrap()));
    fs::write(bucket.join("open"), "content").unwrap();
    for n in 0..4 {
        cluster.sh(&format!("snapshot create {vol}/bucket snap{n}"));
    }
    let second = cluster.mount_again_with("cached_inodes=200");
    let snapshots = second.path().join(format!("{vol}/bucket/.snapshot"));
    let open = File::open(snapshots.join("snap0/open")).unwrap();
    let walk = || shell::run(&snapshots, "find", &["-type", "f", "-printf", "%i %s %p\n"]);
    let first = walk();
    assert_eq!(first.lines().count(), 4 * 501);
    // RESOLVE_CACHED fails for a name that the kernel has forgotten.
    let how = OpenHow::new()
        .flags(OFlag::O_PATH)
        .resolve(ResolveFlag::from_bits_retain(nix::libc::RESOLVE_CACHED));
    let roots = [0, 1, 2, 3].map(|n| File::open(snapshots.join(format!("snap{n}"))).unwrap());
    wait_for(TIMEOUT, || {
        let is_cached = |root: &File, name: &str| openat2(root, name, how).is_ok();
        roots.iter().for_each(|root| drop(root.metadata()));
        let cached = (0..2000)
            .filter(|n| is_cached(&roots[n / 500], &(n % 500).to_string()))
            .count();
        (is_cached(&roots[0], "open") && cached <= 220 || !kernel_prunes())
            .then_some(())
            .ok_or(format!("{cached} files are cached"))
    });
    assert_eq!(std::io::read_to_string(open).unwrap(), "content");
    assert!(walk() == first, "inode numbers have changed");
}
