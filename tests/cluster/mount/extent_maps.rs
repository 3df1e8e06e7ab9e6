//! The cached extent map of an open file, and the reads that the mount keeps in memory.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use nix::unistd::{Whence, lseek};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, content, metrics};

const TIMEOUT: Duration = Duration::from_secs(120);
const PAGE: usize = 4096;

fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap()
}

fn page_of(file: &File, number: usize) -> Vec<u8> {
    let mut page = vec![0; PAGE];
    file.read_exact_at(&mut page, (number * PAGE) as u64)
        .unwrap();
    page
}

fn store(file: &File, number: usize, data: &[u8]) {
    file.write_all_at(data, (number * PAGE) as u64).unwrap();
    file.sync_data().unwrap();
}

/// Repeats `work` until it raises `counter` by at most `limit`. A stall of the machine empties caches.
fn within(counter: impl Fn() -> u64, limit: u64, mut work: impl FnMut()) {
    wait_for(TIMEOUT, || {
        let before = counter();
        work();
        match counter() - before {
            count if count <= limit => Ok(()),
            count => Err(format!("{count} instead of {limit}")),
        }
    });
}

#[test]
fn a_commit_keeps_the_map_unless_another_mount_has_written_before_it() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let other = cluster.bucket(&vol, "bucket").join("db");
    let mount = cluster.mount_again_with("direct_io");
    let path = mount.path().join(format!("{vol}/bucket/db"));
    let mut pages = Vec::from_iter(content::bytes(1, 512 * PAGE).chunks(PAGE).map(Vec::from));
    fs::write(&path, pages.concat()).unwrap();
    let (file, mut seed) = (open(&path), 1);
    let mut update = |file: &File, number: usize, pages: &mut Vec<Vec<u8>>| {
        seed += 1;
        pages[number] = content::bytes(seed, PAGE).to_vec();
        store(file, number, &pages[number]);
    };
    within(
        || cluster.om_requests("GetExtents"),
        4,
        || {
            for n in 0..20 {
                update(&file, n * 7, &mut pages);
                for number in [n * 7, n * 7 + 1, 500 - n] {
                    assert!(page_of(&file, number) == pages[number], "page {number}");
                }
            }
        },
    );
    update(&open(&other), 300, &mut pages);
    update(&file, 301, &mut pages);
    for (number, page) in pages.iter().enumerate().take(303).skip(299) {
        assert!(page_of(&file, number) == *page, "page {number}");
    }
}

#[test]
fn the_seeks_in_a_sparse_file_share_one_map_and_follow_writes() {
    let cluster = Cluster::shared();
    let path = cluster.bucket(&cluster.volume(), "bucket").join("image");
    let file = File::create(&path).unwrap();
    for n in 0..50 {
        let offset = (n * 4 * PAGE) as u64;
        file.write_all_at(&[1; PAGE], offset).unwrap();
    }
    file.sync_all().unwrap();
    let seek = |page: usize, whence| {
        let found = lseek(&file, (page * PAGE) as i64, whence).unwrap();
        usize::try_from(found).unwrap() / PAGE
    };
    within(
        || cluster.om_requests("GetExtents"),
        2,
        || {
            for page in (0..49).map(|n| n * 4) {
                assert_eq!(seek(page, Whence::SeekHole), page + 1);
                assert_eq!(seek(page + 1, Whence::SeekData), page + 4);
            }
        },
    );
    file.write_all_at(&[2; PAGE], PAGE as u64).unwrap();
    assert_eq!(seek(0, Whence::SeekHole), 2);
}

#[test]
fn reads_beside_another_writer_come_from_memory_until_it_writes() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let path = cluster.bucket(&vol, "bucket").join("table");
    let mount = cluster.mount_again();
    let data = content::bytes(1, 1024 * PAGE);
    fs::write(&path, &data).unwrap();
    let writer = open(&path);
    writer.sync_all().unwrap();
    let reader = open(&mount.path().join(format!("{vol}/bucket/table")));
    within(
        || metrics::served_bytes(cluster.om_http()),
        0,
        || {
            for number in [700, 100, 400] {
                assert!(page_of(&reader, number) == data[number * PAGE..][..PAGE]);
            }
        },
    );
    // Too large to stay inline.
    let new = content::bytes(2, 64 * PAGE);
    store(&writer, 100, &new);
    drop(reader);
    let reader = open(&mount.path().join(format!("{vol}/bucket/table")));
    assert!(page_of(&reader, 100) == new[..PAGE]);
}
