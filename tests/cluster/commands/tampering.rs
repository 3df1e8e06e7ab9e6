//! Encrypted content is authenticated: a change that keeps the checksums valid never reaches a reader.

use std::fs::{self};
use std::path::PathBuf;

use nix::errno::Errno;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::bytes;
use ozone_tests::corrupt::forge;
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;
use ozone_tests::{Cluster, ClusterOptions};

use super::gdpr::put;

/// The OM can encrypt the content of the first bucket again, and only moves that of the second.
pub(crate) const BUCKETS: [&str; 2] = ["named", "gdpr"];

pub(crate) fn start(datanodes: u16) -> (Cluster, S3) {
    let cluster = Cluster::start(ClusterOptions {
        datanodes,
        ..ClusterOptions::default()
    });
    cluster.sh("volume create s3v");
    for bucket in ["-k ozone-default s3v/named", "-g s3v/gdpr", "s3v/plain"] {
        cluster.sh(&format!("bucket create -t RATIS -r THREE {bucket}"));
    }
    let s3 = S3::of(&cluster, "root");
    (cluster, s3)
}

pub(crate) fn locations(cluster: &Cluster, key: &str) -> Vec<BlockLocation> {
    BlockLocation::parse_all(&cluster.sh(&format!("key info s3v/{key}")))
}

/// Returns the replicas or units of the key's first block.
pub(crate) fn copies(cluster: &Cluster, key: &str, count: usize) -> Vec<PathBuf> {
    locations(cluster, key)[0].await_files(cluster.dir(), count, 100_000)
}

pub(crate) fn forge_all(files: &[PathBuf]) {
    files.iter().for_each(|file| forge(file, 5000));
}

pub(crate) fn cat(cluster: &Cluster, key: &str) -> Vec<u8> {
    cluster
        .ozone(&["sh", "key", "cat", &format!("s3v/{key}")])
        .stdout
}

#[test]
fn forged_replicas_with_valid_checksums_are_never_read() {
    let ((cluster, s3), content) = (start(3), bytes(1, 300_000));
    // The control: checksums do not notice the forgery.
    put(&cluster, "plain/file", &content);
    forge_all(&copies(&cluster, "plain/file", 3));
    let read = cat(&cluster, "plain/file");
    assert!(read.len() == content.len() && read != content);

    let cache = tempfile::tempdir().unwrap();
    let cached = cluster.mount_again_with(&format!(
        "cache_dir={},cache_size=64M",
        cache.path().display()
    ));
    for key in BUCKETS.map(|bucket| format!("{bucket}/file")) {
        put(&cluster, &key, &content);
        let files = copies(&cluster, &key, 3);
        let paths = [&cluster.mountpoint(), cached.path()].map(|it| it.join("s3v").join(&key));
        forge_all(&files);
        for path in &paths {
            assert_eq!(errno(fs::read(path).map(drop)), Errno::EIO);
        }
        let refusal = cluster.sh_refused(&format!("key cat s3v/{key}"));
        assert!(refusal.contains("fails authentication"), "{refusal}");
        assert!(refusal.contains("upload the file again"), "{refusal}");
        let get = |range| {
            s3.call_with_headers(("GET", &format!("/{key}"), &[]), &[("range", range)], b"")
        };
        assert_eq!(get("bytes=4080-4080").status, 500);
        assert!(get("bytes=8160-").body == content[8160..]);

        for intact in files.chunks(1) {
            forge_all(intact);
            assert!(cat(&cluster, &key) == content);
            assert!(paths.iter().all(|it| fs::read(it).unwrap() == content));
            forge_all(intact);
        }
    }
}
