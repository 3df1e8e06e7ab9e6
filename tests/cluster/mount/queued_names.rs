//! Unlink, rename, link, truncate and extended attributes in the write-back queue.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::Cluster;
use ozone_tests::layout::{has_object_stores, link_count};
use ozone_tests::shell::errno;
use ozone_tests::wait::wait_for;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `work` in a new directory until one run needs at most `limit` of the requests `ops`, and returns that
/// directory. A stall of the machine interrupts the buffering, so one run may need more.
pub(crate) fn within_requests(
    cluster: &Cluster,
    bucket: &Path,
    (ops, limit): (&[&str], u64),
    work: impl Fn(&Path),
) -> PathBuf {
    let requests = || ops.iter().map(|op| cluster.om_requests(op)).sum::<u64>();
    let mut dirs = (0..).map(|n| bucket.join(format!("try{n}")));
    wait_for(TIMEOUT, || {
        cluster.await_delegation(bucket);
        let (dir, before) = (dirs.next().unwrap(), requests());
        fs::create_dir(&dir).unwrap();
        work(&dir);
        match requests() - before {
            count if count <= limit => Ok(dir),
            count => Err(format!("{count} requests of {ops:?}")),
        }
    })
}

#[test]
fn open_files_outlive_a_queued_unlink_or_rename() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let at = |name: &str| bucket.join(name);
    // Too large for the page cache to be filled on close.
    let content = ozone_tests::content::bytes(1, 2 << 20);
    for name in ["unlinked", "replaced"] {
        cluster.await_delegation(&bucket);
        fs::write(at(name), &content).unwrap();
    }
    cluster.await_delegation(&bucket);
    let mut readers = ["unlinked", "replaced"].map(|name| File::open(at(name)).unwrap());
    let temporary = File::create_new(at("temporary")).unwrap();
    fs::remove_file(at("temporary")).unwrap();
    fs::remove_file(at("unlinked")).unwrap();
    fs::write(at("new"), "new").unwrap();
    fs::rename(at("new"), at("replaced")).unwrap();
    File::open(&bucket).unwrap().sync_all().unwrap();
    temporary.write_all_at(b"late", 0).unwrap();
    temporary.sync_all().unwrap();
    let mut late = [0; 4];
    temporary.read_exact_at(&mut late, 0).unwrap();
    assert_eq!((&late, temporary.metadata().unwrap().nlink()), (b"late", 0));
    for reader in &mut readers {
        let mut found = Vec::new();
        reader.read_to_end(&mut found).unwrap();
        assert!(found == content);
    }
    assert_eq!(errno(fs::metadata(at("unlinked"))), Errno::ENOENT);
}

#[test]
fn a_directory_with_a_queued_entry_is_not_empty() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    cluster.await_delegation(&bucket);
    let at = |name: &str| bucket.join(name);
    fs::create_dir_all(at("full/sub")).unwrap();
    fs::create_dir(at("other")).unwrap();
    assert_eq!(errno(fs::remove_dir(at("full"))), Errno::ENOTEMPTY);
    assert_eq!(errno(fs::rename(at("other"), at("full"))), Errno::ENOTEMPTY);
    fs::rename(at("other"), at("full/sub")).unwrap();
    assert_eq!(fs::metadata(at("full")).unwrap().nlink(), link_count(3));
    assert_eq!(
        fs::metadata(&bucket).unwrap().nlink(),
        if has_object_stores() { 2 } else { 3 }
    );
}
