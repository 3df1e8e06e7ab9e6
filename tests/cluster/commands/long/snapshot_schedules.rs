//! Schedules and holds of snapshots.

use std::fs;
use std::time::Duration;

use ozone_tests::shared::Bucket;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, ozone_fs};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);

fn show(cluster: &Cluster, command: &str) -> Value {
    serde_json::from_str(&cluster.sh(&format!("snapshot {command}"))).unwrap()
}

fn names(cluster: &Cluster, bucket: &str) -> Vec<String> {
    let list = show(cluster, &format!("list {bucket}"));
    let all = list.as_array().unwrap().iter();
    all.map(|it| it["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Writes a file through the mount without fsync, and returns a snapshot that has its content.
fn change(cluster: &Cluster, bucket: &str, content: &str) -> String {
    let root = cluster.mountpoint().join(bucket);
    fs::write(root.join("file"), content).unwrap();
    let has_content = |name: &String| {
        fs::read_to_string(root.join(format!(".snapshot/{name}/file")))
            .is_ok_and(|it| it == content)
    };
    wait_for(TIMEOUT, || {
        let found = names(cluster, bucket).into_iter().rfind(has_content);
        found.ok_or(format!("no snapshot of {bucket} has {content}"))
    })
}

fn await_names(cluster: &Cluster, bucket: &str, expected: impl Fn(&[String]) -> bool) {
    wait_for(TIMEOUT, || {
        let found = names(cluster, bucket);
        expected(&found).then_some(()).ok_or(format!("{found:?}"))
    });
}

fn assert_refused(cluster: &Cluster, command: &str, reason: &str) {
    let stderr = cluster.sh_refused(command);
    assert!(stderr.contains(reason), "{command}: {stderr}");
}

#[test]
fn a_schedule_thins_only_its_own_snapshots_in_both_layouts_and_outlives_a_kill() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    cluster.bucket("vol", "tree");
    cluster.sh("bucket create vol/flat --layout OBJECT_STORE");
    let buckets = ["vol/tree", "vol/flat"];
    let first = buckets.map(|bucket| {
        cluster.sh(&format!("snapshot create {bucket} auto-0-by-hand"));
        cluster.sh(&format!(
            "snapshot schedule set {bucket} --every 1s --keep 2"
        ));
        change(&cluster, bucket, "one")
    });
    cluster.kill9();
    cluster.restart();
    for (bucket, first) in buckets.into_iter().zip(first) {
        change(&cluster, bucket, "two");
        change(&cluster, bucket, "six");
        await_names(&cluster, bucket, |all| {
            all.len() == 3 && all[0] == "auto-0-by-hand" && !all.contains(&first)
        });
        cluster.sh(&format!("snapshot schedule remove {bucket}"));
        assert_eq!(
            show(&cluster, &format!("schedule get {bucket}")),
            Value::Null
        );
    }
}

#[test]
fn a_shorter_retention_removes_no_snapshot_that_the_schedule_has_held() {
    let cluster = &Cluster::start(ClusterOptions::default());
    cluster.bucket("vol", "data");
    cluster.sh("snapshot schedule set vol/data --every 1s --keep 9 --daily 7 --hold 1h");
    assert_eq!(
        show(cluster, "schedule get vol/data"),
        json!({"every": "1s", "keep": 9, "hourly": 0, "daily": 7, "weekly": 0, "hold": "1h"})
    );
    let held = change(cluster, "vol/data", "good");
    cluster.sh("snapshot schedule set vol/data --every 1s --keep 1");
    let unheld = change(cluster, "vol/data", "bad");
    change(cluster, "vol/data", "worse");
    await_names(cluster, "vol/data", |all| !all.contains(&unheld));
    cluster.sh("snapshot schedule remove vol/data");
    for verb in ["delete", "release --name schedule"] {
        let command = format!("snapshot {verb} vol/data {held}");
        assert_refused(cluster, &command, "is held by 'schedule' for another");
    }
}

#[test]
fn a_held_snapshot_resists_root_until_its_release_or_its_date() {
    let mut cluster = Cluster::new(ClusterOptions::default());
    cluster.set("ozone.om.snapshot.rename.allowed=true");
    cluster.restart();
    let root = cluster.bucket("vol", "data");
    cluster.sh("bucket link vol/data vol/link");
    for (name, options) in [("plain", ""), ("dated", " --for 1d")] {
        cluster.sh(&format!("snapshot create vol/data {name}"));
        cluster.sh(&format!("snapshot hold vol/link {name}{options}"));
    }
    cluster.kill9();
    cluster.restart();
    for (command, reason) in [
        (
            "snapshot delete vol/data plain",
            "snapshot release /vol/data plain --name keep",
        ),
        ("snapshot delete vol/link dated", "is held by 'keep'"),
        ("snapshot rename vol/data plain other", "is held by 'keep'"),
        ("snapshot release vol/data dated", "can only be extended"),
        ("snapshot hold vol/data dated", "can only be extended"),
        (
            "snapshot hold vol/data dated --for 1h",
            "can only be extended",
        ),
        (
            "snapshot hold vol/data plain --until 2001-01-01T00:00:00Z",
            "in the future",
        ),
        (
            "snapshot hold vol/data plain --until 9000-01-01T00:00:00Z",
            "100 years",
        ),
        (
            "snapshot release vol/data plain --name other",
            "has no hold 'other'",
        ),
        ("bucket delete -r -y vol/data", "CONTAINS_SNAPSHOT"),
        ("volume delete -r -y vol", "CONTAINS_SNAPSHOT"),
    ] {
        assert_refused(&cluster, command, reason);
    }
    ozone_fs::refused(&cluster, 1, &["-deleteSnapshot", "/vol/data", "plain"]);
    fs::remove_dir(root.join(".snapshot/plain")).unwrap_err();
    fs::remove_dir(&root).unwrap_err();
    cluster.sh("snapshot hold vol/data dated --until 2099-01-01T00:00:00.123Z");
    assert_eq!(
        show(&cluster, "info vol/data dated")["holds"],
        json!([{"name": "keep", "until": "2099-01-01T00:00:00.123Z"}])
    );
    cluster.sh("snapshot release vol/data plain");
    cluster.sh("snapshot delete vol/data plain");
    assert_eq!(names(&cluster, "vol/data"), ["dated"]);
}

#[test]
fn a_schedule_that_cannot_work_is_refused() {
    let bucket = Bucket::new("schedules");
    for (options, reason) in [
        ("--hourly 0", "count above 0"),
        ("--every 15ms --keep 3", "whole seconds"),
        ("--every 1m --keep 0", "to keep"),
        ("--daily 7 --hold 1h", "would end before the next snapshot"),
    ] {
        let command = format!("snapshot schedule set {} {options}", bucket.address());
        assert_refused(bucket.cluster(), &command, reason);
    }
    // A bare number would count milliseconds.
    let command = format!(
        "sh snapshot schedule set {} --every 1m --keep 5 --hold 604800",
        bucket.address()
    );
    let output = bucket.cluster().ozone(&Vec::from_iter(command.split(' ')));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("not a duration"),
        "{output:?}"
    );
}

#[test]
fn a_scheduled_snapshot_keeps_a_deleted_file_of_a_gdpr_bucket() {
    let cluster = &Cluster::start(ClusterOptions::default());
    cluster.sh("volume create vol");
    cluster.sh("bucket create vol/data --enforcegdpr");
    cluster.sh("snapshot schedule set vol/data --every 1s --keep 9");
    let name = change(cluster, "vol/data", "secret");
    cluster.sh("snapshot schedule remove vol/data");
    let root = cluster.mountpoint().join("vol/data");
    fs::remove_file(root.join("file")).unwrap();
    cluster.sh(&format!("snapshot diff vol/data {name} ."));
    let report = cluster.sh(&format!("snapshot diff vol/data {name} . -r"));
    assert!(report.contains("-\t./file"), "{report}");
    let content = cluster.sh(&format!("key cat vol/data/.snapshot/{name}/file"));
    assert_eq!(content, "secret");
}
