//! Files larger than any buffer: copies through the mount and `ozone sh` use bounded memory, and small overwrites have
//! low write amplification. Set `MIB=2048` for a soak test.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use ozone_tests::content::{bytes, number, rng};
use ozone_tests::memory::{peak_kib, reset_peak, resident_kib};
use ozone_tests::power::PowerDisk;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;

const MIB: usize = 1 << 20;
/// Bounds both the idle cluster's memory and its growth during a copy. Smaller than the file.
const MEMORY_KIB: u64 = 300 << 10;
/// Size and number of the random writes.
const PIECE: usize = 4 << 10;
const PIECES: usize = 256;
const PACKING_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates a file in which every MiB is different.
fn create_file(path: &Path, len: usize) {
    let mut file = BufWriter::new(File::create_new(path).unwrap());
    for at in (0..len).step_by(MIB) {
        let piece = bytes(at as u64, MIB.min(len - at));
        file.write_all(&piece).unwrap();
    }
    file.into_inner().unwrap().sync_all().unwrap();
}

fn assert_same(a: &Path, b: &Path) {
    let [a, b] = [a, b].map(|path| path.to_str().unwrap());
    run(Path::new("/"), "cmp", &[a, b]);
}

fn shell(cluster: &Cluster, args: &[&str]) {
    let output = cluster.ozone(&[&["sh", "key"], args].concat());
    assert!(output.status.success(), "{output:?}");
}

/// Runs `copy` and asserts that the cluster's memory growth is bounded.
fn assert_bounded_memory(cluster: &Cluster, what: &str, copy: impl FnOnce()) {
    let pid = cluster.pid();
    reset_peak(pid);
    let before = resident_kib(pid);
    copy();
    let grown = peak_kib(pid).saturating_sub(before);
    println!("{what}: {before} KiB before, {grown} KiB more at most");
    assert!(
        grown < MEMORY_KIB,
        "{what} took {grown} KiB on top of {before} KiB"
    );
}

/// Starts a cluster with the defaults of `ozone up`, and checks its idle memory.
fn idle_cluster() -> Cluster {
    let cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::default()
    });
    let idle = resident_kib(cluster.pid());
    println!("idle: {idle} KiB");
    assert!(idle < MEMORY_KIB, "{idle} KiB while idle");
    cluster
}

/// Writes `source` through the mount and reads it back through the shell.
fn mount_to_shell(source: &Path) {
    let cluster = idle_cluster();
    let bucket = cluster.bucket("vol", "large");
    let got = cluster.scratch().join("got");
    let [local, fetched] = [source, &got].map(|path| path.to_str().unwrap());
    assert_bounded_memory(&cluster, "cp onto the mount", || {
        run(&bucket, "cp", &[local, "file"]);
        File::open(bucket.join("file")).unwrap().sync_all().unwrap();
    });
    assert_bounded_memory(&cluster, "ozone sh key get", || {
        shell(&cluster, &["get", "/vol/large/file", fetched]);
    });
    assert_same(source, &got);
}

/// Writes `source` through the shell and reads it back through the mount.
fn shell_to_mount(source: &Path) {
    let cluster = idle_cluster();
    let bucket = cluster.bucket("vol", "large");
    let local = source.to_str().unwrap();
    assert_bounded_memory(&cluster, "ozone sh key put", || {
        shell(&cluster, &["put", "/vol/large/file", local]);
    });
    assert_bounded_memory(&cluster, "reading on the mount", || {
        assert_same(source, &bucket.join("file"));
    });
}

/// Each direction uses a new cluster, so that the disk holds only three replicas at a time.
#[test]
fn a_large_file_round_trips_in_bounded_memory() {
    let scratch = tempfile::tempdir().unwrap();
    for len in [4 << 10, number("MIB", 512) * MIB] {
        let source = scratch.path().join(format!("source-{len}"));
        create_file(&source, len);
        mount_to_shell(&source);
        shell_to_mount(&source);
    }
}

#[test]
fn a_thousand_open_streams_use_bounded_memory() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let (bucket, piece) = (cluster.bucket("vol", "streams"), bytes(1, MIB));
    let path = |n: usize| bucket.join(n.to_string());
    let files = Vec::from_iter((0..1000).map(|n| File::create_new(path(n)).unwrap()));
    assert_bounded_memory(&cluster, "1,000 streams", || {
        files
            .iter()
            .for_each(|it| it.write_all_at(&piece, 0).unwrap());
        files.iter().for_each(|it| it.sync_all().unwrap());
    });
    assert!(std::fs::read(path(500)).unwrap() == piece);
}

#[test]
fn random_writes_have_bounded_write_amplification() {
    let disk = PowerDisk::new();
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        ..ClusterOptions::single_replica()
    });
    let path = cluster.bucket("vol", "random").join("file");
    let len = 128 * MIB;
    create_file(&path, len);
    let in_blocks = || cluster.metric("datanode_write_bytes_total", &[]);
    // A short tail that was committed alone stays inline until it is packed.
    let before = wait_for(PACKING_TIMEOUT, || match in_blocks() {
        stored if stored >= len as u64 => Ok((stored, disk.written())),
        stored => Err(format!("{stored} of {len} bytes are in blocks")),
    });
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    let mut rng = rng();
    for n in 0..PIECES {
        let at = rng.random_range(0..len / PIECE) * PIECE;
        file.write_all_at(&bytes(n as u64, PIECE), at as u64)
            .unwrap();
        file.sync_data().unwrap();
    }
    // Shutdown waits for open files.
    drop(file);
    let wrote = (PIECES * PIECE) as u64;
    // Wait for inline packing, which skips overwritten pieces.
    let moved = wait_for(PACKING_TIMEOUT, || {
        let moved = in_blocks() - before.0;
        match moved > wrote / 2 {
            true => Ok(moved),
            false => Err(format!("{moved} of {wrote} bytes are in blocks")),
        }
    });
    assert!(moved <= 2 * wrote, "{moved} bytes of blocks for {wrote}");
    let on_disk = disk.written() - before.1;
    println!("{wrote} bytes: {moved} in blocks, {on_disk} on disk");
    assert!(on_disk < 16 * wrote, "{on_disk} bytes on disk for {wrote}");
    // Stop before the disk is unmounted.
    cluster.stop();
}
