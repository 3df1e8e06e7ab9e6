//! A reader that has a large file open and cached sees every change, and never sees corrupt data.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use ozone_tests::cluster::SecondMount;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, content, corrupt};

pub(crate) const SIZE: usize = 3 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Borrows a cluster with one replica. Returns it with a bucket.
pub(crate) fn single_replica() -> (Cluster, PathBuf) {
    with_bucket(Cluster::shared_with(ClusterOptions::single_replica()))
}

/// Like [`single_replica`], with a cluster that the test may damage.
pub(crate) fn own_single_replica() -> (Cluster, PathBuf) {
    with_bucket(Cluster::start(ClusterOptions::single_replica()))
}

fn with_bucket(cluster: Cluster) -> (Cluster, PathBuf) {
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    (cluster, bucket)
}

/// Returns the path of the bucket's file `f` on another mount.
pub(crate) fn file_on(cluster: &Cluster, mount: &SecondMount) -> PathBuf {
    mount.path().join(cluster.volume()).join("bucket/f")
}

/// Creates a file and reads all of it, so that its pages are cached.
pub(crate) fn create_cached(path: &Path, seed: u64) -> Vec<u8> {
    let bytes = content::bytes(seed, SIZE);
    content::write_unsplit(path, &bytes).unwrap();
    evict(path);
    assert_same(&fs::read(path).unwrap(), &bytes);
    bytes
}

/// Opens a file for reading, and fills the page cache through that handle.
pub(crate) fn open_cached(path: &Path) -> File {
    let file = File::open(path).unwrap();
    read_all(&file);
    file
}

pub(crate) fn read_all(file: &File) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut at = 0;
    let mut piece = vec![0; 1 << 20];
    loop {
        let read = file.read_at(&mut piece, at).unwrap();
        if read == 0 {
            return bytes;
        }
        bytes.extend_from_slice(&piece[..read]);
        at += read as u64;
    }
}

/// Evicts a file from the page cache, so that the next read reaches the datanode.
fn evict(path: &Path) {
    let file = File::open(path).unwrap();
    posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
}

/// Asserts equality without printing megabytes on failure.
pub(crate) fn assert_same(left: &[u8], right: &[u8]) {
    let differs = left.iter().zip(right).position(|(a, b)| a != b);
    assert_eq!((left.len(), differs), (right.len(), None));
}

#[test]
fn a_reader_sees_later_writes_on_the_same_mount() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 3);
    let reader = open_cached(&path);
    let number = reader.metadata().unwrap().ino();
    let mut writer = OpenOptions::new()
        .read(true)
        .append(true)
        .open(&path)
        .unwrap();
    assert_eq!(writer.metadata().unwrap().ino(), number);
    assert_eq!(fs::metadata(&path).unwrap().ino(), number);

    writer.write_all(b"a line").unwrap();
    bytes.extend_from_slice(b"a line");
    assert_same(&read_all(&reader), &bytes);
    writer.sync_all().unwrap();
    assert_same(&read_all(&reader), &bytes);

    let overwriter = OpenOptions::new().write(true).open(&path).unwrap();
    overwriter.write_all_at(b"OVER", 4094).unwrap();
    bytes[4094..4098].copy_from_slice(b"OVER");
    assert_same(&read_all(&reader), &bytes);
    assert_same(&read_all(&writer), &bytes);

    overwriter.set_len(2_000_000).unwrap();
    bytes.truncate(2_000_000);
    assert_same(&read_all(&reader), &bytes);
    assert_eq!(reader.metadata().unwrap().len(), 2_000_000);
    fs::File::options()
        .write(true)
        .truncate(true)
        .open(&path)
        .unwrap();
    assert_eq!(read_all(&reader), b"");
    writer.write_all(b"anew").unwrap();
    assert_eq!(read_all(&reader), b"anew");

    drop((reader, writer, overwriter));
    assert_eq!(fs::read(&path).unwrap(), b"anew");
    let again = fs::metadata(&path).unwrap();
    assert_eq!((again.ino(), again.len()), (number, 4));
}

#[test]
fn a_reader_sees_writes_from_another_mount() {
    let (cluster, bucket) = single_replica();
    let second = cluster.mount_again();
    let there = file_on(&cluster, &second);
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 5);
    let reader = open_cached(&path);
    let mut writer = OpenOptions::new().append(true).open(&there).unwrap();
    for round in 0..10 {
        let line = format!("line {round}\n");
        writer.write_all(line.as_bytes()).unwrap();
        writer.sync_all().unwrap();
        bytes.extend_from_slice(line.as_bytes());
        assert_same(&read_all(&reader), &bytes);
    }
    let overwriter = OpenOptions::new().write(true).open(&there).unwrap();
    overwriter.write_all_at(&[9; 100_000], 1_234_567).unwrap();
    overwriter.sync_all().unwrap();
    bytes[1_234_567..][..100_000].fill(9);
    assert_same(&read_all(&reader), &bytes);
    overwriter.set_len(1000).unwrap();
    assert_same(&read_all(&reader), &bytes[..1000]);
    assert_same(&fs::read(&path).unwrap(), &bytes[..1000]);
}

#[test]
fn a_reader_keeps_a_replaced_or_removed_file() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    let old = create_cached(&path, 6);
    let reader = open_cached(&path);
    let new = content::bytes(7, SIZE);
    fs::write(bucket.join("new"), &new).unwrap();
    fs::rename(bucket.join("new"), &path).unwrap();
    assert_same(&read_all(&reader), &old);
    assert_same(&fs::read(&path).unwrap(), &new);
    fs::remove_file(&path).unwrap();
    assert_same(&read_all(&reader), &old);
}

#[test]
fn a_reader_sees_stores_through_a_writable_mapping() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 8);
    let reader = open_cached(&path);
    let script = "import mmap, sys\n\
        f = open(sys.argv[1], 'r+b')\n\
        m = mmap.mmap(f.fileno(), 0)\n\
        m[5000:5004] = b'MMAP'\n\
        m.flush()\n";
    run(&bucket, "python3", &["-c", script, path.to_str().unwrap()]);
    bytes[5000..5004].copy_from_slice(b"MMAP");
    assert_same(&read_all(&reader), &bytes);
    assert_same(&fs::read(&path).unwrap(), &bytes);
}

#[test]
fn every_read_of_a_corrupt_block_fails() {
    let (mut cluster, bucket) = own_single_replica();
    let path = bucket.join("f");
    create_cached(&path, 9);
    cluster.stop();
    corrupt_block(&cluster);
    cluster.restart();
    for _ in 0..3 {
        assert_damaged(&path);
    }
    cluster.end_with_lost_data();
}

/// Corrupts one byte of the only large block.
fn corrupt_block(cluster: &Cluster) {
    let is_block = |path: &Path| path.extension().is_some_and(|e| e == "block");
    let large = |path: &PathBuf| fs::metadata(path).unwrap().len() >= SIZE as u64;
    let blocks = corrupt::find(cluster.dir(), &is_block);
    let block = blocks
        .into_iter()
        .find(large)
        .expect("the block of the file");
    corrupt::flip(&block, 2_000_000);
}

fn assert_damaged(path: &Path) {
    let error = fs::read(path).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(nix::libc::EIO));
}

#[test]
fn corruption_after_a_complete_read_is_detected() {
    let (mut cluster, bucket) = own_single_replica();
    let bytes = content::bytes(15, SIZE);
    content::write_unsplit(&bucket.join("f"), &bytes).unwrap();
    let mount = cluster.mount_again();
    let path = mount.path().join("vol/bucket/f");
    for _ in 0..4 {
        assert_same(&fs::read(&path).unwrap(), &bytes);
        evict(&path);
    }
    corrupt_block(&cluster);
    // Verified bytes may be left in the page cache, and in the read-ahead until the file's delayed release.
    let error = wait_for(TIMEOUT, || match fs::read(&path) {
        Ok(cached) => {
            assert_same(&cached, &bytes);
            evict(&path);
            Err("the block is not read again".to_owned())
        }
        Err(error) => Ok(error),
    });
    assert_eq!(error.raw_os_error(), Some(nix::libc::EIO));
    cluster.end_with_lost_data();
}

#[test]
fn a_reader_sees_punched_holes_and_extensions() {
    let (_cluster, bucket) = single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 10);
    let reader = open_cached(&path);
    run(
        &bucket,
        "fallocate",
        &["-p", "-o", "8192", "-l", "70000", "f"],
    );
    bytes[8192..78_192].fill(0);
    assert_same(&read_all(&reader), &bytes);
    run(&bucket, "fallocate", &["-l", "4000000", "f"]);
    bytes.resize(4_000_000, 0);
    assert_same(&read_all(&reader), &bytes);
    assert_same(&fs::read(&path).unwrap(), &bytes);
}

#[test]
fn a_reader_sees_a_copied_range() {
    let (cluster, bucket) = single_replica();
    let (from, to) = (bucket.join("from"), bucket.join("to"));
    let bytes = create_cached(&from, 21);
    create_cached(&to, 22);
    let reader = open_cached(&to);
    let mut source = open_cached(&from);
    let mut target = OpenOptions::new().write(true).open(&to).unwrap();
    let before = cluster.om_requests("CopyRange");
    std::io::copy(&mut source, &mut target).unwrap();
    assert!(cluster.om_requests("CopyRange") > before);
    assert_same(&read_all(&reader), &bytes);
    target.write_all_at(b"changed", 0).unwrap();
    assert_same(&read_all(&source), &bytes);
}
