//! Listings, lookups and opens that the mount serves from its memory, and the limit of that memory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat, openat2};
use nix::sys::stat::Mode;
use ozone_tests::content::{bytes, number, write_durably};
use ozone_tests::memory::{anonymous_kib, peak_kib};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, shell};

use crate::queued_names::within_requests;

const TIMEOUT: Duration = Duration::from_secs(120);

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
fn open_locally(cluster: &Cluster, path: &Path) -> File {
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
fn kernel_prunes() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = release
        .split(['.', '-'])
        .map_while(|n| n.parse::<u32>().ok());
    version.take(2).ge([6, 18])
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
