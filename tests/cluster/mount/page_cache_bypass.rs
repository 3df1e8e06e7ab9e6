//! Write-only handles bypass the page cache. Concurrent readers and mappings still see each write immediately, as on a
//! local disk.

use std::fs::{self};
use std::time::Duration;

use ozone_tests::Cluster;
use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;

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
