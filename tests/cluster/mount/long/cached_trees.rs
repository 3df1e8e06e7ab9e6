//! The long tests of [`crate::cached_trees`].

use std::collections::BTreeSet;
use std::fs;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::memory::{anonymous_kib, peak_kib};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, shell};

use crate::cached_trees::{TIMEOUT, kernel_prunes, open_locally};

fn names(dir: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(dir).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

#[test]
fn a_listed_directory_is_served_from_memory_until_another_mount_changes_it() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let here = cluster.bucket(&vol, "bucket");
    // More than two pages.
    let mut expected: BTreeSet<_> = (0..2500).map(|n| format!("file{n}")).collect();
    cluster.await_delegation(&here);
    for name in &expected {
        File::create(here.join(name)).unwrap();
    }
    let second = cluster.mount_again();
    let there = second.path().join(format!("{vol}/bucket"));
    let requests = || ["ReadDir", "Lookup", "GetAttr"].map(|op| cluster.om_requests(op));
    wait_for(TIMEOUT, || {
        assert_eq!(names(&there), expected);
        let before = requests();
        assert_eq!(names(&there), expected);
        for name in &expected {
            assert!(there.join(name).exists() && !there.join(format!("no{name}")).exists());
        }
        match requests() {
            after if after == before => Ok(()),
            after => Err(format!("requests rose from {before:?} to {after:?}")),
        }
    });
    fs::rename(here.join("file7"), here.join("renamed")).unwrap();
    expected.remove("file7");
    expected.insert("renamed".to_owned());
    assert_eq!(names(&there), expected);
    shell::run(&there, "sh", &["-c", "touch own && rm file8"]);
    expected.remove("file8");
    expected.insert("own".to_owned());
    assert_eq!((names(&there), names(&here)), (expected.clone(), expected));
}

#[test]
fn the_next_page_of_a_listing_is_requested_before_the_program_reaches_it() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    (0..1500).for_each(|n| drop(File::create(bucket.join(format!("file{n:0200}"))).unwrap()));
    cluster.stop();
    cluster.restart();
    let before = cluster.om_requests("ReadDir");
    let mut listing = fs::read_dir(&bucket).unwrap();
    listing.next().unwrap().unwrap();
    wait_for(TIMEOUT, || match cluster.om_requests("ReadDir") - before {
        2 => Ok(()),
        pages => Err(format!("{pages} pages were requested")),
    });
    assert_eq!(listing.count(), 1499);
    assert_eq!(cluster.om_requests("ReadDir") - before, 2);
}

#[test]
fn files_that_were_fetched_ahead_show_later_changes_by_another_mount() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let here = cluster.bucket("vol", "bucket");
    let name = |n: u64| format!("{n:03}");
    (0..100).for_each(|n| fs::write(here.join(name(n)), bytes(n, 4096)).unwrap());
    cluster.stop();
    cluster.restart();
    let second = cluster.mount_again();
    let there = second.path().join("vol/bucket");
    for n in 0..100 {
        // An expired lease ends the cached listing.
        assert_eq!(names(&here).len(), 100);
        let seed = if n % 10 == 9 { n + 1000 } else { n };
        if seed != n {
            let file = File::options().write(true).open(there.join(name(n)));
            file.unwrap().write_all(&bytes(seed, 4096)).unwrap();
        }
        assert!(
            fs::read(here.join(name(n))).unwrap() == bytes(seed, 4096),
            "{n}"
        );
    }
    assert!(cluster.metric("fs_prefetched_files_total", &[]) > 0);
}

#[test]
fn small_files_in_snapshots_are_read_in_batches_and_each_from_its_own_snapshot() {
    const FILES: u64 = 400;
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let tree = cluster.bucket(&vol, "tree");
    cluster.sh(&format!("bucket create --layout OBJECT_STORE /{vol}/flat"));
    for bucket in ["tree", "flat"] {
        let root = tree.with_file_name(bucket);
        let name = |n: u64| format!("set/{n:03}");
        // Every tenth is in a block.
        let content = |n: u64, day| {
            bytes(
                n + day * FILES,
                if n.is_multiple_of(10) { 70_000 } else { 100 },
            )
        };
        fs::create_dir(root.join("set")).unwrap();
        let write =
            |day| (0..FILES).for_each(|n| fs::write(root.join(name(n)), content(n, day)).unwrap());
        let requests = || ["ReadDir", "Lookup", "GetExtents"].map(|op| cluster.om_requests(op));
        let mut day = 0;
        write(day);
        // After a listing, without one, and in a scattered order.
        for (lists, step, most) in [
            (true, 1, FILES / 10),
            (false, 1, FILES / 5),
            (false, 173, FILES / 2),
        ] {
            // Each read asks for the snapshot's name while a stall has ended the mount's lease.
            wait_for(TIMEOUT, || {
                cluster.sh(&format!("snapshot create /{vol}/{bucket} day{day}"));
                let past = root.join(format!(".snapshot/day{day}"));
                day += 1;
                write(day);
                fs::File::open(root.join("set"))
                    .unwrap()
                    .sync_all()
                    .unwrap();
                let before: u64 = requests().iter().sum();
                if lists {
                    assert_eq!(names(&past.join("set")).len() as u64, FILES);
                }
                for n in (0..FILES).map(|n| n * step % FILES) {
                    assert!(
                        fs::read(past.join(name(n))).unwrap() == content(n, day - 1),
                        "{n}"
                    );
                }
                assert!(!past.join(name(FILES)).exists());
                let sent = requests().iter().sum::<u64>() - before;
                (sent <= most)
                    .then_some(())
                    .ok_or(format!("{sent} requests for {}", past.display()))
            });
        }
    }
}

#[test]
fn a_file_that_was_opened_locally_outlives_the_purge_of_its_deleted_tree() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.block.deleting.service.interval=500ms".to_owned()],
        ..ClusterOptions::default()
    });
    let here = cluster.bucket("vol", "bucket");
    let second = cluster.mount_again();
    for round in 0..8 {
        // The deletion of a tree ends only the leases on its top.
        fs::create_dir_all(here.join("tree/dir")).unwrap();
        let names = ["a", "b", "c"];
        for name in names {
            write_durably(&here.join("tree/dir").join(name), b"content").unwrap();
        }
        let dir = File::open(second.path().join("vol/bucket/tree/dir")).unwrap();
        let reopen = |name: &str| openat(&dir, name, OFlag::O_RDONLY, Mode::empty()).ok();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let deadline = Instant::now() + TIMEOUT;
                // Each open is too short for the mount to report it unasked.
                for file in names.into_iter().cycle().map_while(reopen).map(File::from) {
                    assert!(Instant::now() < deadline, "the tree was not purged");
                    for _ in 0..1000 {
                        let mut found = [0; 7];
                        let read = file.read_exact_at(&mut found, 0);
                        assert!(read.is_ok() && found == *b"content", "{round}: {read:?}");
                    }
                }
            });
            let output = cluster.ozone(&["fs", "-rm", "-r", "-skipTrash", "/vol/bucket/tree"]);
            assert!(output.status.success(), "{output:?}");
        });
    }
}

/// With `TREE_FILES=1000000` the mount has its default limit.
#[test]
fn a_mount_evicts_the_inodes_of_a_large_tree() {
    let files = number("TREE_FILES", 20_000);
    let limit = (files / 20).max(if files > 500_000 { 160_000 } else { 0 });
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    for dir in (0..files / 500).map(|n| bucket.join(n.to_string())) {
        fs::create_dir(&dir).unwrap();
        (0..500).for_each(|n| drop(File::create(dir.join(n.to_string())).unwrap()));
    }
    let second = cluster.mount_again_with(&format!("cached_inodes={limit}"));
    let there = second.path().join("vol/bucket");
    let idle = anonymous_kib(second.pid());
    let found = shell::run(&there, "sh", &["-c", "find . -type f -size 0 | wc -l"]);
    assert_eq!(found.trim(), files.to_string());
    println!(
        "{files} files walked: at most {} MiB",
        peak_kib(second.pid()) >> 10
    );
    assert!(peak_kib(second.pid()) < 500 << 10 || !kernel_prunes());
    // Without eviction, each file takes over 1 KiB.
    wait_for(TIMEOUT, || {
        match anonymous_kib(second.pid()).saturating_sub(idle) {
            kib if kib < files as u64 * 3 / 4 || !kernel_prunes() => Ok(()),
            kib => Err(format!("the mount holds {kib} KiB")),
        }
    });
}

#[test]
fn a_file_that_was_opened_locally_outlives_its_deletion_by_another_client() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    fs::write(bucket.join("file"), "content").unwrap();
    // A mount that only reads gets the delegation too.
    cluster.stop();
    cluster.restart();
    let mut file = open_locally(&cluster, &bucket.join("file"));
    cluster.sh("key delete /vol/bucket/file");
    // Regaining the delegation takes long enough for the OM to release a file that it thinks closed.
    cluster.await_delegation(&bucket);
    let mut found = String::new();
    file.read_to_string(&mut found).unwrap();
    assert_eq!(found, "content");
}
