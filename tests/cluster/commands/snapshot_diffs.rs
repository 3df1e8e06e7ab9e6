//! Snapshot diffs of overwritten keys, of the live tree, and from a newer to an older snapshot.

use std::fs;

use ozone_tests::Cluster;
use ozone_tests::ozone_fs::ok;
use ozone_tests::s3::S3;

/// Returns the entries of the report.
fn diff(cluster: &Cluster, pair: &str) -> Vec<String> {
    let vol = cluster.volume();
    cluster.sh(&format!("snapshot diff {vol}/bucket {pair}"));
    let report = cluster.sh(&format!("snapshot diff {vol}/bucket {pair} -r"));
    let entries = report.trim_end().lines().skip(1);
    entries.map(|entry| entry.replace('\t', " ")).collect()
}

#[test]
fn an_overwritten_key_is_modified_and_a_recreated_key_is_new() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.bucket(&vol, "bucket");
    let local = cluster.scratch().join("local");
    fs::write(&local, "same").unwrap();
    let put = |keys: &[&str]| {
        for key in keys {
            cluster.sh(&format!("key put {vol}/bucket/{key} {}", local.display()));
        }
    };
    put(&["twice", "moved", "recreated", "before", "before"]);
    cluster.sh(&format!("snapshot create {vol}/bucket old"));
    cluster.sh(&format!("key delete {vol}/bucket/recreated"));
    put(&["twice", "twice", "moved", "recreated"]);
    cluster.sh(&format!("key rename {vol}/bucket moved away"));
    cluster.sh(&format!("snapshot create {vol}/bucket new"));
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
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    for dir in ["gone/deep", "gone/saved"] {
        fs::create_dir_all(bucket.join(dir)).unwrap();
        fs::write(bucket.join(dir).join("file"), "old").unwrap();
    }
    cluster.sh(&format!("snapshot create {vol}/bucket old"));
    fs::rename(bucket.join("gone/saved"), bucket.join("saved")).unwrap();
    fs::create_dir_all(bucket.join("fresh/deep")).unwrap();
    ok(
        &cluster,
        &["-rm", "-r", "-skipTrash", &format!("/{vol}/bucket/gone")],
    );
    cluster.sh(&format!("snapshot create {vol}/bucket new"));
    let expected = [
        "- ./fresh",
        "R ./saved -> ./gone/saved",
        "+ ./gone",
        "+ ./gone/deep",
        "+ ./gone/deep/file",
    ];
    assert_eq!(diff(&cluster, "new old"), expected);
}

#[test]
fn a_diff_with_the_live_tree_has_tags_and_buffered_changes_of_one_moment() {
    let cluster = Cluster::shared();
    let (vol, link) = (cluster.volume(), cluster.unique("link"));
    let bucket = cluster.bucket(&vol, "bucket");
    let s3 = S3::of(&cluster, "root");
    cluster.sh(&format!("bucket link {vol}/bucket s3v/{link}"));
    for name in ["tagged", "gone"] {
        fs::write(bucket.join(name), name).unwrap();
    }
    cluster.sh(&format!("snapshot create {vol}/bucket old"));
    assert_eq!(diff(&cluster, "old ."), [""; 0]);
    let tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    let tagged = s3.call_with_query(
        "PUT",
        (&format!("/{link}/tagged"), &[("tagging", "")]),
        tags,
    );
    assert_eq!(tagged.status, 200);
    fs::create_dir_all(bucket.join("new/deep")).unwrap();
    assert_eq!(
        diff(&cluster, "old ."),
        ["+ ./new", "+ ./new/deep", "M ./tagged"]
    );
    assert_eq!(diff(&cluster, ". old"), ["- ./new", "M ./tagged"]);

    let first = cluster.sh(&format!("snapshot diff {vol}/bucket old . -r -p 2"));
    let token = first.split_once("Next token: ").unwrap().1.trim();
    let rest = format!("snapshot diff {vol}/bucket old . -r -t {token}");
    fs::remove_file(bucket.join("gone")).unwrap();
    assert!(cluster.sh(&rest).contains("M\t./tagged"));
    assert_eq!(diff(&cluster, "old .")[0], "- ./gone");
    let refusal = cluster.sh_refused(&rest);
    assert!(refusal.contains("the live tree has changed"), "{refusal}");
}
