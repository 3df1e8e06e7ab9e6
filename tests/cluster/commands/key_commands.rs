//! `ozone sh key cp`, `rewrite`, `checksum` and `put --expectedGeneration`, and several commands in one process.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::content::bytes;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&cluster.sh(line)).unwrap()
}

#[test]
fn a_rewrite_changes_only_the_replication_and_a_copy_has_the_same_checksum() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let (bucket, content) = (cluster.bucket(&vol, "bucket"), bytes(1, 5 << 20));
    fs::write(bucket.join("a"), &content).unwrap();
    cluster.sh(&format!("key rewrite -t RATIS -r ONE {vol}/bucket/a"));
    cluster.sh(&format!("key cp {vol}/bucket a b"));
    for (key, factor) in [("a", "ONE"), ("b", "THREE")] {
        let info = json(&cluster, &format!("key info {vol}/bucket/{key}"));
        assert_eq!(info["replicationConfig"]["replicationFactor"], factor);
        assert!(fs::read(bucket.join(key)).unwrap() == content);
    }
    fs::write(bucket.join("digits"), "123456789").unwrap();
    assert_eq!(
        json(&cluster, &format!("key checksum {vol}/bucket/digits"))["checksum"],
        "CBF43926"
    );
    fs::hard_link(bucket.join("b"), bucket.join("c")).unwrap();
    assert!(
        cluster
            .sh_refused(&format!("key rewrite -t RATIS -r ONE {vol}/bucket/b"))
            .contains("hard links")
    );
}

#[test]
fn a_write_that_a_mount_still_buffers_changes_the_generation() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let (path, local) = (
        cluster.bucket(&vol, "bucket").join("key"),
        cluster.scratch().join("local"),
    );
    fs::write(&local, "new").unwrap();
    let put = |cluster: &Cluster| {
        let generation = &json(cluster, &format!("key info {vol}/bucket/key"))["generation"];
        format!(
            "key put --expectedGeneration {generation} {vol}/bucket/key {}",
            local.display()
        )
    };
    let mut file = File::create(&path).unwrap();
    let outdated = put(&cluster);
    file.write_all(b"buffered").unwrap();
    assert!(
        cluster
            .sh_refused(&outdated)
            .contains("KEY_NOT_FOUND Generation mismatch")
    );
    drop(file);
    assert_eq!(cluster.sh(&format!("key cat {vol}/bucket/key")), "buffered");
    cluster.sh(&put(&cluster));
    assert_eq!(fs::read(&path).unwrap(), b"new");
}

#[test]
fn a_script_runs_as_the_named_user_and_stops_at_its_first_failure() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica().without_acls());
    let (vol, late) = (cluster.volume(), cluster.unique("late"));
    let mut command = Command::new(binary());
    command.args([
        "sh",
        "--set",
        &format!("ozone.om.address={}", cluster.om_address()),
    ]);
    let lines = [
        &*format!("volume create {vol}"),
        &format!("bucket create '{vol}/one'"),
        &format!("bucket create {vol}/two"),
        &format!("snapshot create {vol}/two"),
    ];
    for line in lines
        .into_iter()
        .chain(["volume info none", &format!("volume create {late}")])
    {
        command.args(["--execute", line]);
    }
    let output = command.env("HADOOP_USER_NAME", "bilbo").output().unwrap();
    assert_eq!(output.status.code(), Some(255), "{output:?}");
    assert_eq!(
        json(&cluster, &format!("volume info {vol}"))["owner"],
        "bilbo"
    );
    cluster.sh_refused(&format!("volume info {late}"));
    assert_eq!(
        json(&cluster, &format!("bucket list {vol} --has-snapshot -l 1"))[0]["name"],
        "two"
    );
}

#[test]
fn a_rename_onto_a_directory_moves_the_key_into_it_and_replaces_nothing() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    fs::create_dir(bucket.join("dir")).unwrap();
    fs::write(bucket.join("key"), "first").unwrap();
    cluster.sh(&format!("key rename {vol}/bucket key dir"));
    fs::write(bucket.join("key"), "second").unwrap();
    let refusal = cluster.sh_refused(&format!("key rename {vol}/bucket key dir/"));
    assert!(refusal.contains("KEY_ALREADY_EXISTS"), "{refusal}");
    assert_eq!(
        cluster.sh(&format!("key cat {vol}/bucket/dir/key")),
        "first"
    );
}

#[test]
fn dots_in_a_key_are_resolved_in_a_tree_and_kept_in_an_object_store() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let (bucket, local) = (
        cluster.bucket(&vol, "tree"),
        cluster.scratch().join("local"),
    );
    cluster.sh(&format!("bucket create --layout OBJECT_STORE {vol}/flat"));
    fs::write(&local, "content").unwrap();
    let put = |key: &str| format!("key put {vol}/{key} {}", local.display());
    for key in ["tree/a/./b/../c", "flat/a/./b/../c"] {
        cluster.sh(&put(key));
        assert_eq!(cluster.sh(&format!("key cat {vol}/{key}")), "content");
    }
    assert_eq!(fs::read(bucket.join("a/c")).unwrap(), b"content");
    assert_eq!(
        json(&cluster, &format!("key list {vol}/flat"))[0]["name"],
        "a/./b/../c"
    );
    for key in ["tree/../flat/key", "tree/a/.."] {
        assert!(cluster.sh_refused(&put(key)).contains("inside the bucket"));
    }
}

#[test]
fn a_directory_is_never_read_as_an_empty_key() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    fs::create_dir(cluster.bucket(&vol, "bucket").join("dir")).unwrap();
    assert_eq!(
        json(&cluster, &format!("key info {vol}/bucket/dir/"))["owner"],
        "root"
    );
    let get = format!(
        "key get {vol}/bucket/dir {}/copy",
        cluster.scratch().display()
    );
    for read in [
        &get,
        &format!("key cp {vol}/bucket dir copy"),
        &format!("key cat {vol}/bucket/dir/"),
        &format!("key checksum {vol}/bucket/dir"),
    ] {
        assert!(cluster.sh_refused(read).contains("NOT_A_FILE"), "{read}");
    }
}

#[test]
fn scripts_get_one_json_array_and_may_use_ozones_short_forms() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol} --space-quota 1.5TB"));
    assert_eq!(
        json(&cluster, &format!("volume info {vol}"))["quotaInBytes"],
        3_u64 << 39
    );
    assert_eq!(
        json(&cluster, &format!("key list {vol}")),
        serde_json::json!([])
    );
    for bucket in ["one", "two"] {
        cluster.sh(&format!(
            "bucket create {vol}/{bucket} --replication ONE --space-quota 10GiB"
        ));
        fs::write(cluster.bucket(&vol, bucket).join("key"), "").unwrap();
    }
    cluster.sh(&format!("bucket link {vol}/missing {vol}/dangling"));
    assert_eq!(
        json(&cluster, &format!("key list {vol}"))[1]["bucketName"],
        "two"
    );

    cluster.sh(&format!(
        "bucket setacl -al user:root:a,user:games:rl {vol}/one"
    ));
    cluster.succeed(&[
        "sh",
        "--execute",
        &format!("bucket addacl -al=user:games:rl {vol}/two"),
    ]);
    for bucket in ["one", "two"] {
        let acl = cluster.sh(&format!("bucket getacl --no-json {vol}/{bucket}"));
        assert!(acl.contains("user:games:rl"), "{acl}");
    }
    let prompt = cluster
        .ozone(&["sh", "volume", "delete", "-r", &vol])
        .stdout;
    assert!(
        String::from_utf8(prompt)
            .unwrap()
            .contains("recursively.\nThere is")
    );
}

#[test]
fn a_listing_without_a_length_is_complete() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "bucket");
    (0..120).for_each(|n| drop(File::create(bucket.join(n.to_string())).unwrap()));
    for (option, count) in [("", 120), (" --all", 120), (" --length 7", 7)] {
        let keys = json(&cluster, &format!("key list {vol}/bucket{option}"));
        assert_eq!(keys.as_array().unwrap().len(), count, "{option}");
    }
}
