//! Snapshot diffs of overwritten keys, and from a newer to an older snapshot.

use std::fs;

use ozone_tests::ozone_fs::ok;
use ozone_tests::{Cluster, ClusterOptions};

/// Returns the entries of the report.
fn diff(cluster: &Cluster, pair: &str) -> Vec<String> {
    cluster.sh(&format!("snapshot diff vol/bucket {pair}"));
    let report = cluster.sh(&format!("snapshot diff vol/bucket {pair} -r"));
    let entries = report.trim_end().lines().skip(1);
    entries.map(|entry| entry.replace('\t', " ")).collect()
}

#[test]
fn an_overwritten_key_is_modified_and_a_recreated_key_is_new() {
    let cluster = Cluster::start(ClusterOptions::default());
    cluster.bucket("vol", "bucket");
    let local = cluster.scratch().join("local");
    fs::write(&local, "same").unwrap();
    let put = |keys: &[&str]| {
        for key in keys {
            cluster.sh(&format!("key put vol/bucket/{key} {}", local.display()));
        }
    };
    put(&["twice", "moved", "recreated", "before", "before"]);
    cluster.sh("snapshot create vol/bucket old");
    cluster.sh("key delete vol/bucket/recreated");
    put(&["twice", "twice", "moved", "recreated"]);
    cluster.sh("key rename vol/bucket moved away");
    cluster.sh("snapshot create vol/bucket new");
    let expected = [
        "- ./recreated",
        "R ./moved -> ./away",
        "+ ./recreated",
        "M ./moved",
        "M ./twice",
    ];
    assert_eq!(diff(&cluster, "old new"), expected);
}

#[test]
fn a_diff_to_an_older_snapshot_lists_the_whole_of_a_deleted_tree() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    for dir in ["gone/deep", "gone/saved"] {
        fs::create_dir_all(bucket.join(dir)).unwrap();
        fs::write(bucket.join(dir).join("file"), "old").unwrap();
    }
    cluster.sh("snapshot create vol/bucket old");
    fs::rename(bucket.join("gone/saved"), bucket.join("saved")).unwrap();
    fs::create_dir_all(bucket.join("fresh/deep")).unwrap();
    ok(&cluster, &["-rm", "-r", "-skipTrash", "/vol/bucket/gone"]);
    cluster.sh("snapshot create vol/bucket new");
    let expected = [
        "- ./fresh",
        "R ./saved -> ./gone/saved",
        "+ ./gone",
        "+ ./gone/deep",
        "+ ./gone/deep/file",
    ];
    assert_eq!(diff(&cluster, "new old"), expected);
}
