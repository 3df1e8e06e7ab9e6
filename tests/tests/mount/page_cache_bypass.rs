//! Write-only handles bypass the page cache. Concurrent readers and mappings still see each write immediately, as on a
//! local disk.

use std::fs::{self};
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) const PAGE: usize = 4096;
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn assert_same([got, expected]: [Vec<u8>; 2]) {
    let differs = got.iter().zip(&expected).position(|(a, b)| a != b);
    assert_eq!((got.len(), differs), (expected.len(), None));
}

#[test]
fn a_newly_written_small_file_is_read_from_the_page_cache() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    let reads = || cluster.metric("fs_request_seconds_count", &["op=\"read\"".to_owned()]);
    // Retry, because the machine may stall for a second, or another test's child process may briefly inherit the
    // descriptor.
    let mut rounds = 0..;
    wait_for(TIMEOUT, || {
        cluster.await_delegation(&bucket);
        let dir = bucket.join(rounds.next().unwrap().to_string());
        fs::create_dir(&dir).unwrap();
        let before = reads();
        for length in [1, 100, PAGE, 3 * PAGE + 1, 500_000] {
            let (path, content) = (dir.join(length.to_string()), bytes(length as u64, length));
            fs::write(&path, &content).unwrap();
            assert_same([fs::read(&path).unwrap(), content]);
        }
        match reads() - before {
            0 => Ok(()),
            more => Err(format!("{more} reads of five files")),
        }
    });
}

#[test]
fn a_write_with_rwf_dsync_is_durable() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    cluster.await_delegation(&bucket);
    // Some builds of Python refuse the flags of `os.pwritev`.
    let script = "import ctypes, os, sys\n\
        file, RWF_DSYNC = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), 2\n\
        data = ctypes.create_string_buffer(b'durable')\n\
        vector = (ctypes.c_size_t * 2)(ctypes.addressof(data), 7)\n\
        assert ctypes.CDLL(None).pwritev2(file, vector, 1, ctypes.c_int64(0), RWF_DSYNC) == 7\n\
        print('written', flush=True)\n\
        sys.stdin.read()\n";
    let path = bucket.join("f");
    let mut program = std::process::Command::new("python3")
        .args(["-c", script, path.to_str().unwrap()])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = String::new();
    let mut output = std::io::BufReader::new(program.stdout.take().unwrap());
    std::io::BufRead::read_line(&mut output, &mut stdout).unwrap();
    assert_eq!(stdout, "written\n");
    // The file is still open, so only the write itself can have made the data durable.
    cluster.kill9();
    drop(program.stdin.take());
    program.wait().unwrap();
    cluster.restart();
    assert_eq!(fs::read(&path).unwrap(), b"durable");
}
