//! The long tests of [`crate::tampering`].

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

use ozone_tests::content::{bytes, rng, write_durably};
use ozone_tests::erasure::SCHEME;
use rand::RngExt;
use rustix::fs::copy_file_range;

use super::gdpr::wait_until_packed;
use crate::gdpr::{MIB, assert_content, put};
use crate::tampering::{BUCKETS, cat, copies, forge_all, locations, start};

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
