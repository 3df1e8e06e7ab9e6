//! Concurrent small PUTs share blocks, and keep their own outcomes.

use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::power::PowerDisk;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, blocks};

const CLIENTS: u64 = 8;
const KEYS: u64 = 48;
const SIZE: usize = 100_000;
/// Bytes written by the readiness probe, which may stay allocated.
const PROBE_BYTES: u64 = 64 << 10;

fn path(n: u64) -> String {
    format!("/bucket/{n}")
}

/// Every second PUT has a condition that fails.
fn put_concurrently(cluster: &Cluster, s3: &S3) {
    let put = |n: u64| {
        for (seed, status) in [(n, 200), (KEYS + n, 412)] {
            let (absent, body) = ([("if-none-match", "*")], bytes(seed, SIZE));
            let response = s3.call_with_headers(("PUT", &path(n), &[]), &absent, &body);
            assert_eq!(response.status, status, "{}", response.text);
        }
    };
    let before = cluster.om_requests("InfoBucket");
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            scope.spawn(move || (0..KEYS).filter(|n| n % CLIENTS == client).for_each(put));
        }
    });
    let groups = cluster.om_requests("InfoBucket") - before;
    assert!(groups < 2 * KEYS, "no PUTs have shared a group");
}

fn assert_intact(s3: &S3, n: u64) {
    assert!(s3.call("GET", &path(n), b"").body == bytes(n, SIZE), "{n}");
}

#[test]
fn shared_blocks_are_freed_with_their_last_key() {
    let sets = [
        "ozone.block.deleting.service.interval=300ms",
        "ozone.om.freed.block.grace=500ms",
    ];
    let cluster = Cluster::start(ClusterOptions {
        sets: sets.map(str::to_owned).to_vec(),
        ..ClusterOptions::default()
    });
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    put_concurrently(&cluster, &s3);
    for n in 0..KEYS {
        assert_intact(&s3, n);
        assert_eq!(s3.call("DELETE", &path(n), b"").status, 204);
    }
    let data = cluster.dir().join("datanode-1/data");
    wait_for(Duration::from_secs(90), || match blocks::used(&data) {
        used if used <= PROBE_BYTES => Ok(()),
        used => Err(format!("blocks use {used} bytes")),
    });
}

#[test]
fn keys_in_shared_blocks_survive_a_kill() {
    let mut cluster = Cluster::start(ClusterOptions::with_fso_buckets());
    let mut s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    put_concurrently(&cluster, &s3);
    cluster.kill9();
    cluster.restart();
    s3.update_endpoint(&cluster);
    (0..KEYS).for_each(|n| assert_intact(&s3, n));
}

#[test]
fn keys_in_shared_blocks_survive_a_power_cut() {
    let disk = PowerDisk::new();
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        ..ClusterOptions::default()
    });
    let mut s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    put_concurrently(&cluster, &s3);
    disk.power_cut(&mut cluster);
    cluster.restart();
    s3.update_endpoint(&cluster);
    (0..KEYS).for_each(|n| assert_intact(&s3, n));
    // Stop before the disk is unmounted.
    cluster.stop();
}

#[test]
fn keys_in_shared_blocks_of_an_encrypted_bucket_read_back() {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    cluster.succeed(&["admin", "encryption", "create", "team"]);
    cluster.sh("bucket set-encryption-key s3v/bucket --key team");
    put_concurrently(&cluster, &s3);
    for n in 0..KEYS {
        assert_intact(&s3, n);
        let head = s3.call("HEAD", &path(n), b"");
        assert!(
            head.header("x-amz-server-side-encryption").is_some(),
            "{}",
            head.text
        );
    }
}
