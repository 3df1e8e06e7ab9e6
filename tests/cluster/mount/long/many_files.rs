//! With many files, a killed cluster keeps them all, and listings are streamed. Set `FILES=100000` for a soak test.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ozone_tests::content::number;
use ozone_tests::layout::has_object_stores;
use ozone_tests::memory::{anonymous_kib, peak_kib};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

/// Threads that create files.
const WRITERS: usize = 16;
/// Entries per `ReadDir` request.
const PAGE: usize = 1000;
/// Memory that a mount with a small inode cache may retain after listing a directory of any size.
const MAX_RETAINED_KIB: u64 = 4 << 10;
/// Additional transient memory per entry: the allocator returns freed memory to the system after a second.
const ENTRY_BYTES: u64 = 400;
/// An object also has an ETag and its whole key.
const OBJECT_BYTES: u64 = 300;
/// Freed memory must be returned within this time, even during a listing.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);

fn name(n: usize) -> String {
    format!("file-{n:06}")
}

fn content(n: usize) -> String {
    format!("content of {n}")
}

/// Creates and fsyncs the files.
fn create(dir: &Path, files: usize) {
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || {
                for n in (writer..files).step_by(WRITERS) {
                    let mut file = File::create_new(dir.join(name(n))).unwrap();
                    file.write_all(content(n).as_bytes()).unwrap();
                    file.sync_all().unwrap();
                }
            });
        }
    });
}

/// Lists a directory and asserts that no name repeats. Calls `seen` with the running count.
fn list(dir: &Path, seen: impl Fn(usize)) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(dir).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(names.insert(name.clone()), "{name} is listed twice");
        seen(names.len());
    }
    names
}

/// Waits until the mount's memory is back near `held` KiB.
fn assert_memory_released(mount: u32, held: u64) {
    wait_for(RECLAIM_TIMEOUT, || {
        match anonymous_kib(mount).saturating_sub(held) {
            ..MAX_RETAINED_KIB => Ok(()),
            more => Err(format!("the mount holds {more} KiB more than before")),
        }
    });
}

fn populate(cluster: &Cluster, files: usize) -> PathBuf {
    let dir = cluster.bucket("vol", "bucket").join("many");
    fs::create_dir(&dir).unwrap();
    let start = Instant::now();
    create(&dir, files);
    let took = start.elapsed().as_secs_f64();
    println!("{files} files created in {took:.1} s");
    dir
}

/// Asserts that the first entry needs one page. The mount may already have prefetched the next.
fn assert_listing_is_lazy(cluster: &Cluster, dir: &Path, files: usize) {
    let before = cluster.om_requests("ReadDir");
    let mut entries = fs::read_dir(dir).unwrap();
    entries.next().expect("an entry").unwrap();
    let requests = cluster.om_requests("ReadDir") - before;
    assert!(
        (1..=2).contains(&requests),
        "{requests} pages for the first entry"
    );
    assert_eq!(entries.count(), files - 1);
    let requests = cluster.om_requests("ReadDir") - before;
    assert_eq!(requests, files.div_ceil(PAGE) as u64, "pages for all");
}

#[test]
fn many_files_survive_a_kill_and_their_listing_is_streamed() {
    let files = number("FILES", 5_000);
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::default()
    });
    let dir = populate(&cluster, files);
    cluster.kill9();
    let start = Instant::now();
    cluster.restart();
    let seconds = start.elapsed().as_secs_f64();
    println!("restarted in {seconds:.1} s (the goal for 100,000 files: under 3 s)");

    let expected: BTreeSet<_> = (0..files).map(name).collect();
    let mount = cluster.mount_again_with("cached_inodes=500");
    let many = mount.path().join("vol/bucket/many");
    // Warm up, so that one-time allocations are not measured.
    assert_eq!(fs::metadata(&many).unwrap().mode() & 0o777, 0o755);
    assert_eq!(
        list(&mount.path().join("vol/bucket"), |_| ()),
        ["many".to_owned()].into()
    );
    let (before, held) = (peak_kib(mount.pid()), anonymous_kib(mount.pid()));
    let start = Instant::now();
    let nearly_all = |seen| {
        if seen == files * 9 / 10 {
            assert_memory_released(mount.pid(), held);
        }
    };
    assert!(list(&many, nearly_all) == expected, "the listing differs");
    let grown = peak_kib(mount.pid()).saturating_sub(before);
    println!(
        "listed in {:.1} s, the mount grew by {grown} KiB",
        start.elapsed().as_secs_f64()
    );
    let entry_bytes = ENTRY_BYTES + if has_object_stores() { OBJECT_BYTES } else { 0 };
    let limit = MAX_RETAINED_KIB + files as u64 * entry_bytes / 1024;
    assert!(grown < limit, "the mount grew by {grown} of {limit} KiB");
    assert_memory_released(mount.pid(), held);
    drop(mount);
    // Use a mount with a cold cache.
    let mount = cluster.mount_again();
    assert_listing_is_lazy(&cluster, &mount.path().join("vol/bucket/many"), files);
    for n in (0..files).step_by(files / 500 + 1) {
        assert_eq!(fs::read_to_string(dir.join(name(n))).unwrap(), content(n));
    }
    drop(mount);
    cluster.stop();
}
