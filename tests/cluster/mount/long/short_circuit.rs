//! Long streams on the host of the only datanode. Short-circuit reads have the same guarantees as those through it.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use ozone_tests::power::PowerDisk;
use ozone_tests::shell::run;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, content, corrupt};

const MIB: usize = 1 << 20;
/// Not page-aligned.
const LENGTH: usize = 100 * MIB + 1234;
/// For retries: the client falls back to RPCs if the datanode is slow to share a block file.
const TIMEOUT: Duration = Duration::from_secs(120);

fn short_circuit_read(cluster: &Cluster) -> u64 {
    cluster.metric("datanode_short_circuit_read_bytes_total", &[])
}

/// Writes 1 MiB at a time.
fn write(file: &mut File, bytes: &[u8]) {
    for piece in bytes.chunks(MIB) {
        file.write_all(piece).unwrap();
    }
}

fn create_synced(path: &Path, seed: u64) -> Vec<u8> {
    let bytes = content::bytes(seed, LENGTH);
    let mut file = File::create(path).unwrap();
    write(&mut file, &bytes);
    file.sync_all().unwrap();
    bytes
}

/// Asserts equality without printing megabytes on failure.
#[track_caller]
fn assert_same(left: &[u8], right: &[u8]) {
    let differs = left.iter().zip(right).position(|(a, b)| a != b);
    let from = differs.map(|at| &left[at..left.len().min(at + 16)]);
    assert_eq!((left.len(), differs), (right.len(), None), "{from:?}");
}

fn is_block(path: &Path) -> bool {
    path.extension().is_some_and(|ext| ext == "block")
}

#[test]
fn a_long_stream_is_read_by_short_circuit() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let path = cluster.bucket("vol", "bucket").join("f");
    let bytes = create_synced(&path, 1);
    wait_for(TIMEOUT, || {
        cluster.kill9();
        cluster.restart();
        assert_same(&fs::read(&path).unwrap(), &bytes);
        match short_circuit_read(&cluster) as usize {
            read if read >= LENGTH / 2 => Ok(()),
            read => Err(format!("{read} bytes")),
        }
    });
    // Append repeatedly at the unaligned end.
    for round in 0..3 {
        let more = content::bytes(100 + round, 40 * MIB + 77);
        let mut file = OpenOptions::new().append(true).open(&path).unwrap();
        write(&mut file, &more);
        drop(file);
        let read = fs::read(&path).unwrap();
        assert_same(&read[read.len() - more.len()..], &more);
    }
    assert_same(&fs::read(&path).unwrap()[..LENGTH], &bytes);
}

#[test]
fn long_streams_work_with_any_write_size() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let bucket = cluster.bucket("vol", "bucket");
    for piece in [10 << 10, 100_000, MIB - 48, 3 * MIB + 1] {
        let path = bucket.join(format!("f{piece}"));
        // Exceeds the mount's dirty-data limit, which forces commits mid-stream.
        let bytes = content::bytes(piece as u64, 2 * LENGTH);
        let mut file = File::create(&path).unwrap();
        for (n, part) in bytes.chunks(piece).enumerate() {
            file.write_all(part).unwrap();
            // Close a duplicate descriptor mid-stream, as happens when another thread spawns a process.
            if n == bytes.len() / piece / 2 {
                drop(file.try_clone().unwrap());
            }
        }
        file.sync_all().unwrap();
        assert_same(&fs::read(&path).unwrap(), &bytes);
    }
}

#[test]
fn fsynced_streams_survive_power_cuts() {
    let disk = PowerDisk::new();
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        ..ClusterOptions::single_replica()
    });
    let bucket = cluster.bucket("vol", "bucket");
    let bytes = content::bytes(2, 2 * LENGTH);
    for round in 0..3 {
        let path = bucket.join(format!("f-{round}"));
        let mut file = File::create(&path).unwrap();
        write(&mut file, &bytes[..LENGTH]);
        file.sync_all().unwrap();

        write(&mut file, &bytes[LENGTH..][..(round + 1) * 30 * MIB]);
        disk.power_cut(&mut cluster);
        drop(file);
        cluster.restart();
        let read = fs::read(&path).unwrap();
        assert!(read.len() >= LENGTH, "{} bytes are left", read.len());
        assert_same(&read, &bytes[..read.len()]);
        // The append overwrites the uncommitted tail.
        let mut file = OpenOptions::new().append(true).open(&path).unwrap();
        write(&mut file, &bytes[read.len()..]);
        drop(file);
        assert_same(&fs::read(&path).unwrap(), &bytes);
    }
    // Stop before the disk is unmounted.
    cluster.stop();
}

#[test]
fn short_circuit_reads_detect_corruption() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let path = cluster.bucket("vol", "bucket").join("f");
    let bytes = create_synced(&path, 3);
    cluster.stop();
    let blocks = corrupt::find(cluster.dir(), &is_block);
    let longest = blocks
        .iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len());
    corrupt::flip(longest.unwrap(), 50 * MIB as u64);
    cluster.restart();
    let mut file = File::open(&path).unwrap();
    let (mut read, mut piece) = (0, vec![0; MIB]);
    let error = loop {
        match file.read(&mut piece) {
            Ok(0) => panic!("the corrupt block was read without an error"),
            Ok(length) => {
                assert_same(&piece[..length], &bytes[read..read + length]);
                read += length;
            }
            Err(error) => break error,
        }
    };
    assert_eq!(error.raw_os_error(), Some(nix::libc::EIO), "{error}");
    cluster.end_with_lost_data();
}

/// Appends to a file until that fails, and prints the errno. Runs in a separate process: another test's child could
/// inherit a descriptor of the test process, and consume the error by closing it.
const FILL: &str = "
import errno, os, sys
path, source = sys.argv[1:]
more = open(source, 'rb').read()
file = os.open(path, os.O_WRONLY | os.O_APPEND)
try:
    for n in range(700):
        rest = memoryview(more)
        while rest:
            rest = rest[os.write(file, rest):]
        if n % 16 == 15:
            os.fsync(file)
    os.fsync(file)
except OSError as error:
    print(errno.errorcode[error.errno])
";

#[test]
fn enospc_during_a_stream_preserves_fsynced_data() {
    let disk = PowerDisk::sized(700 << 20);
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        sets: vec!["hdds.datanode.volume.min.free.space=96MB".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let path = cluster.bucket("vol", "bucket").join("f");
    let bytes = create_synced(&path, 4);
    let more = content::bytes(5, MIB);
    let source = cluster.scratch().join("more");
    fs::write(&source, &more).unwrap();
    let paths = [&path, &source].map(|path| path.to_str().expect("UTF-8"));
    let errno = run(
        cluster.scratch(),
        "python3",
        &["-c", FILL, paths[0], paths[1]],
    );
    assert_eq!(errno.trim(), "ENOSPC");
    assert_same(&fs::read(&path).unwrap()[..LENGTH], &bytes);
    cluster.kill9();
    cluster.restart();
    let read = fs::read(&path).unwrap();
    assert_same(&read[..LENGTH], &bytes);
    for piece in read[LENGTH..].chunks(MIB) {
        assert_same(piece, &more[..piece.len()]);
    }
    // Stop before the disk is unmounted.
    cluster.stop();
}
