//! Encrypted content is authenticated: a change that keeps the checksums valid never reaches a reader.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, rng, write_durably};
use ozone_tests::corrupt::forge;
use ozone_tests::erasure::SCHEME;
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;
use rustix::fs::copy_file_range;

use super::gdpr::{MIB, assert_content, put, wait_until_packed};

/// The OM can encrypt the content of the first bucket again, and only moves that of the second.
const BUCKETS: [&str; 2] = ["named", "gdpr"];

fn start(datanodes: u16) -> (Cluster, S3) {
    let cluster = Cluster::start(ClusterOptions {
        datanodes,
        ..ClusterOptions::default()
    });
    cluster.sh("volume create s3v");
    for bucket in ["-k ozone-default s3v/named", "-g s3v/gdpr", "s3v/plain"] {
        cluster.sh(&format!("bucket create -t RATIS -r THREE {bucket}"));
    }
    let s3 = S3::of(&cluster, "bilbo");
    (cluster, s3)
}

fn locations(cluster: &Cluster, key: &str) -> Vec<BlockLocation> {
    BlockLocation::parse_all(&cluster.sh(&format!("key info s3v/{key}")))
}

/// Returns the replicas or units of the key's first block.
fn copies(cluster: &Cluster, key: &str, count: usize) -> Vec<PathBuf> {
    locations(cluster, key)[0].await_files(cluster.dir(), count, 100_000)
}

fn forge_all(files: &[PathBuf]) {
    files.iter().for_each(|file| forge(file, 5000));
}

fn cat(cluster: &Cluster, key: &str) -> Vec<u8> {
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

/// Overwrites and copies ranges that begin and end anywhere in a window. Returns the content of `edited` and `copy`.
fn edit(dir: &Path) -> [Vec<u8>; 2] {
    let (mut rng, mut content) = (rng(), bytes(2, 7 * MIB));
    write_durably(&dir.join("edited"), &content).unwrap();
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(dir.join("edited"))
        .unwrap();
    for round in 0..120 {
        let data = bytes(
            round,
            [1, 100, 4080, 4096, 9000, 70_000][rng.random_range(0..6)],
        );
        let area = [20_000, 6 * MIB][rng.random_range(0..2)];
        let offset = rng.random_range(0..area);
        file.write_all_at(&data, offset as u64).unwrap();
        content[offset..][..data.len()].copy_from_slice(&data);
        if rng.random() {
            file.sync_all().unwrap();
        }
    }
    file.sync_all().unwrap();
    let (copy, start) = (
        File::create(dir.join("copy")).unwrap(),
        rng.random_range(1..20_000),
    );
    let (mut from, end) = (start as u64, start + 2 * MIB);
    while (from as usize) < end {
        let length = end - from as usize;
        assert!(copy_file_range(&file, Some(&mut from), &copy, None, length).unwrap() > 0);
    }
    copy.sync_all().unwrap();
    let copied = content[start..end].to_vec();
    [content, copied]
}

#[test]
fn windows_survive_packing_compaction_and_conversion_and_outvote_a_forged_copy() {
    let ((cluster, s3), stream) = (start(5), bytes(3, 7 * MIB));
    let edited = BUCKETS.map(|bucket| edit(&cluster.mountpoint().join("s3v").join(bucket)));
    put(&cluster, "named/forged", &stream[..MIB]);
    forge_all(&copies(&cluster, "named/forged", 3)[1..]);
    for (bucket, contents) in BUCKETS.into_iter().zip(edited) {
        let keys = ["edited", "copy"].map(|name| format!("{bucket}/{name}"));
        let assert_intact = || {
            for (key, content) in keys.iter().zip(&contents) {
                assert_content(&cluster, &s3, key, content);
            }
        };
        let convert = |to: &str| {
            cluster.sh(&format!(
                "bucket set-replication-config {to} --wait s3v/{bucket}"
            ));
            assert_intact();
        };
        assert_intact();
        keys.iter().for_each(|key| wait_until_packed(&cluster, key));
        cluster.succeed(&["admin", "compact", &format!("/s3v/{bucket}")]);
        assert_intact();
        convert(&format!("-t EC -r {SCHEME}"));

        // Whole windows fill the cells, so two stripes are written directly, as one extent.
        let key = format!("{bucket}/stream");
        put(&cluster, &key, &stream);
        assert_eq!(locations(&cluster, &key)[0].length, 6 * 256 * 4080);
        for unit in copies(&cluster, &key, 5).chunks(1) {
            forge_all(unit);
            assert!(cat(&cluster, &key) == stream);
            forge_all(unit);
        }
        convert("-t RATIS -r THREE");
        assert!(cat(&cluster, &key) == stream);
    }
    assert!(cat(&cluster, "named/forged") == stream[..MIB]);
}
