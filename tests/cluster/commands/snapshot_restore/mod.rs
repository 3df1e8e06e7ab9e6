//! `ozone sh snapshot restore`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use ozone_tests::Cluster;
use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::tree::{Tree, assert_same, capture};
use ozone_tests::wait::wait_for;
use serde_json::Value;

pub(crate) fn script(dir: &Path, lines: &str) -> String {
    run(dir, "sh", &["-ec", lines])
}

pub(crate) fn restore(cluster: &Cluster, arguments: &str) -> Value {
    serde_json::from_str(&cluster.sh(&format!("snapshot restore {arguments}"))).unwrap()
}

pub(crate) fn undo_of(job: &Value) -> &str {
    job["undoSnapshot"].as_str().unwrap()
}

pub(crate) fn dry_run(cluster: &Cluster, arguments: &str) -> Vec<String> {
    let printed = cluster.sh(&format!("snapshot restore --dry-run {arguments}"));
    let mut lines: Vec<_> = printed
        .lines()
        .map(|line| line.replace('\t', " "))
        .collect();
    lines.sort();
    lines
}

/// Takes a snapshot of the bucket `data` in the volume of the test, and returns its tree.
pub(crate) fn snapshot(cluster: &Cluster, name: &str) -> Tree {
    let vol = cluster.volume();
    cluster.sh(&format!("snapshot create {vol}/data {name}"));
    let snapshots = cluster.mountpoint().join(vol).join("data/.snapshot");
    capture(&snapshots.join(name))
}

#[test]
fn a_path_is_restored_alone_and_a_dry_run_lists_its_changes() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let data = format!("{vol}/data");
    let bucket = cluster.bucket(&vol, "data");
    script(
        &bucket,
        "mkdir -p in/left in/old inn deep/er; for f in in/f in/left/f in/old/f inn/f deep/er/f deep/er/g; do echo good > $f; done",
    );
    snapshot(&cluster, "good");
    script(
        &bucket,
        "echo bad | tee in/f in/added inn/f; mv in/left .; mv in/old in/new; rm -r deep",
    );
    let listed = [
        "+ ./in/left",
        "+ ./in/left/f",
        "- ./in/added",
        "M ./in/f",
        "R ./in/new -> ./in/old",
    ];
    assert_eq!(dry_run(&cluster, &format!("{data} good in")), listed);
    assert!(bucket.join("in/added").exists());

    restore(&cluster, &format!("{data} good /in/"));
    assert_same(
        &capture(&bucket.join(".snapshot/good/in")),
        &capture(&bucket.join("in")),
        "in",
    );
    assert_eq!(script(&bucket, "cat inn/f left/f"), "bad\ngood\n");
    let job = restore(&cluster, &format!("{data} good deep/er/f"));
    assert_eq!(script(&bucket, "ls deep/er"), "f\n");
    restore(&cluster, &format!("{data} {} deep/er/f", undo_of(&job)));
    assert_eq!(script(&bucket, "ls deep/er"), "");
    assert!(
        cluster
            .sh_refused(&format!("snapshot restore {data} good left"))
            .contains("has no left")
    );
}

#[test]
fn keys_come_back_as_new_versions_with_their_tags_and_etags() {
    let cluster = Cluster::shared();
    let keys = cluster.unique("keys");
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", &format!("/{keys}"), b"").status, 200);
    cluster.sh(&format!("bucket set-versioning s3v/{keys} enabled"));
    let put = s3.call_with_headers(
        ("PUT", &format!("/{keys}/dir/a"), &[]),
        &[("x-amz-tagging", "k=v")],
        b"good",
    );
    s3.call("PUT", &format!("/{keys}/dirt"), b"good");
    cluster.sh(&format!("snapshot create s3v/{keys} good"));
    let bad = s3.call("PUT", &format!("/{keys}/dir/a"), b"bad");
    s3.call("PUT", &format!("/{keys}/dir/b"), b"bad");
    s3.call("DELETE", &format!("/{keys}/dirt"), b"");

    restore(&cluster, &format!("s3v/{keys} good ./dir"));
    let got = s3.call("GET", &format!("/{keys}/dir/a"), b"");
    assert_eq!(
        (got.header("etag"), got.header("x-amz-tagging-count")),
        (put.header("etag"), Some("1"))
    );
    let version = [("versionId", bad.header("x-amz-version-id").unwrap())];
    assert_eq!(
        s3.call_with_query("GET", (&format!("/{keys}/dir/a"), &version), b"")
            .status,
        200
    );
    assert_eq!(dry_run(&cluster, &format!("s3v/{keys} good")), ["+ ./dirt"]);
    restore(&cluster, &format!("s3v/{keys} good"));
    assert_eq!(
        script(
            &cluster.mountpoint(),
            &format!("cd s3v/{keys}; ls dir; cat dir/a dirt")
        ),
        "a\ngoodgood"
    );

    // A key is not the prefix of the same name.
    s3.call("DELETE", &format!("/{keys}/dirt"), b"");
    s3.call("PUT", &format!("/{keys}/dirt/older"), b"");
    let job = restore(&cluster, &format!("s3v/{keys} good dirt"));
    s3.call("PUT", &format!("/{keys}/dirt/newer"), b"");
    let statuses = || {
        ["dirt", "dirt/older", "dirt/newer"]
            .map(|key| s3.call("GET", &format!("/{keys}/{key}"), b"").status)
    };
    assert_eq!(statuses(), [200; 3]);
    restore(&cluster, &format!("s3v/{keys} {} dirt", undo_of(&job)));
    assert_eq!(statuses(), [404, 200, 200]);
}

#[test]
fn files_of_a_gdpr_bucket_come_back_and_outlive_the_snapshots() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create --enforcegdpr {vol}/data"));
    let bucket = cluster.mountpoint().join(format!("{vol}/data"));
    script(
        &bucket,
        "head -c 2000000 /dev/urandom > large; echo small > small; sync large small",
    );
    let before = snapshot(&cluster, "good");
    let inode = fs::metadata(bucket.join("large")).unwrap().ino();
    script(&bucket, "echo bad > large; rm small");
    restore(&cluster, &format!("{vol}/data good --no-undo"));
    cluster.sh(&format!("snapshot delete {vol}/data good"));
    assert_same(&before, &capture(&bucket), "restored");
    assert_ne!(fs::metadata(bucket.join("large")).unwrap().ino(), inode);
}

#[test]
fn a_restored_file_is_neither_a_difference_nor_a_further_version() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let data = format!("{vol}/data");
    let bucket = cluster.bucket(&vol, "data");
    script(&bucket, "echo good | tee f g");
    cluster.sh(&format!("snapshot create {data} good"));
    script(&bucket, "echo bad | tee f g");
    restore(&cluster, &format!("{data} good f"));
    let versions: Value =
        serde_json::from_str(&cluster.sh(&format!("snapshot versions {data}/f"))).unwrap();
    let current = Vec::from_iter(versions.as_array().unwrap().iter().map(|it| &it["current"]));
    assert_eq!(current, [true, false]);

    cluster.sh(&format!("snapshot diff {data} good ."));
    let report = wait_for(Duration::from_secs(120), || {
        let report = cluster.sh(&format!("snapshot diff {data} good . -r"));
        report.contains("./g").then(|| report.clone()).ok_or(report)
    });
    assert!(!report.contains("./f"), "{report}");
}

#[test]
fn the_restore_of_a_directory_does_not_visit_new_trees_beside_it() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "data");
    script(&bucket, "mkdir dir; echo good >dir/f");
    cluster.sh(&format!("snapshot create {vol}/data good"));
    script(
        &bucket,
        "echo bad >dir/f; mkdir new; cd new; seq 3000 | xargs touch",
    );
    let steps = cluster.om_requests("AdvanceRestore");
    restore(&cluster, &format!("{vol}/data good dir"));
    assert_eq!(script(&bucket, "cat dir/f"), "good\n");
    assert!(cluster.om_requests("AdvanceRestore") - steps <= 2);
}

#[test]
fn a_path_regains_its_links_to_other_paths_but_none_to_its_moved_self() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let bucket = cluster.bucket(&vol, "data");
    script(
        &bucket,
        "mkdir dir; echo good | tee dir/a other; ln dir/a dir/b; ln other dir/c",
    );
    cluster.sh(&format!("snapshot create {vol}/data good"));
    script(&bucket, "mv dir aside");
    restore(&cluster, &format!("{vol}/data good dir"));
    let found = script(
        &bucket,
        "echo bad >aside/a; test dir/a -ef dir/b; test dir/c -ef other; stat -c%h dir/a; cat dir/a",
    );
    assert_eq!(found, "2\ngood\n");
}
