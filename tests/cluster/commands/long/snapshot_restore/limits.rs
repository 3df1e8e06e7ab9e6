//! Restores that meet a quota, a lock, the limit of snapshots or a cancellation.

use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;
use std::fs;
use std::time::Duration;

use crate::snapshot_restore::{dry_run, restore, script, snapshot, undo_of};

fn await_end(cluster: &Cluster) -> Value {
    wait_for(Duration::from_secs(120), || {
        let job = restore(cluster, "vol/data --status");
        (job["state"] != "RUNNING")
            .then(|| job.clone())
            .ok_or(job.to_string())
    })
}

#[test]
fn a_file_of_several_pages_replaces_the_live_one_only_when_it_is_complete() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "data");
    let file = fs::File::create(bucket.join("sparse")).unwrap();
    for extent in 0..5000 {
        file.write_all_at(&[7; 100], extent * 8192).unwrap();
    }
    file.sync_all().unwrap();
    drop(file);
    cluster.sh("snapshot create vol/data good");
    script(&bucket, "echo live > sparse");
    cluster.sh("bucket setquota vol/data --space-quota 100KB");

    let refusal = cluster.sh_refused("snapshot restore vol/data good");
    let job = restore(&cluster, "vol/data --status");
    assert!(
        refusal.contains("Raise that quota") && refusal.contains(undo_of(&job)),
        "{refusal}"
    );
    assert_eq!(script(&bucket, "ls -A; cat sparse"), "sparse\nlive\n");
    cluster.sh("bucket clrquota vol/data --space-quota");
    restore(&cluster, "vol/data good");
    script(&bucket, "cmp sparse .snapshot/good/sparse");
}

#[test]
fn neither_a_lock_nor_the_limit_of_snapshots_keeps_other_files_from_a_restore() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.om.fs.snapshot.max.limit=1".into()],
        ..ClusterOptions::default()
    });
    cluster.sh("volume create vol");
    cluster.sh("bucket create --layout fso --object-lock vol/data");
    let bucket = cluster.mountpoint().join("vol/data");
    script(&bucket, "mkdir dir; echo good | tee dir/f locked plain");
    let before = snapshot(&cluster, "good");
    script(
        &bucket,
        "mv dir moved; echo bad | tee moved/pin locked plain",
    );
    let hold = |state| {
        ["moved/pin", "locked"]
            .map(|key| cluster.sh(&format!("key lock vol/data/{key} --legal-hold {state}")))
    };
    hold("on");
    assert!(dry_run(&cluster, "vol/data good").contains(&"! ./locked".to_owned()));
    assert!(
        cluster
            .sh_refused("snapshot restore vol/data good")
            .contains("object lock")
    );
    assert_eq!(
        script(&bucket, "cat dir/f plain locked moved/*"),
        "good\ngood\nbad\nbad\n"
    );
    hold("off");
    restore(&cluster, "vol/data good");
    assert_same(&before, &capture(&bucket), "without locks");
}

#[test]
fn a_cancelled_restore_of_a_full_bucket_can_be_repeated() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "data");
    script(&bucket, "mkdir a; cd a; seq 1200 | xargs touch; ln 1 last");
    cluster.sh("snapshot create vol/data good");
    cluster.succeed(&["fs", "-rm", "-r", "-skipTrash", "/vol/data/a"]);
    script(&bucket, "mkdir z; cd z; seq 1201 | xargs touch");
    cluster.sh("snapshot create vol/data bad");
    cluster.sh("bucket setquota vol/data --namespace-quota 1202");
    assert_eq!(dry_run(&cluster, "vol/data good").len(), 2 * 1202);
    // The job can end before the second command arrives.
    let was_cancelled = ["good", "bad"].iter().cycle().take(20).any(|name| {
        let start = format!("--execute=snapshot restore vol/data {name} --no-wait");
        cluster.ozone(&["sh", &start, "--execute=snapshot restore vol/data --cancel"]);
        restore(&cluster, "vol/data --status")["state"] == "CANCELLED"
    });
    assert!(was_cancelled);
    assert!(!cluster.sh("snapshot list vol/data").contains("holds"));
    restore(&cluster, "vol/data good");
    assert_eq!(
        script(&bucket, "ls; ls a | wc -l; test a/1 -ef a/last"),
        "a\n1201\n"
    );
}

#[test]
fn a_key_that_is_written_after_the_undo_snapshot_stays() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "data");
    cluster.sh("snapshot create vol/data empty");
    script(&bucket, "mkdir dir; cd dir; seq 2100 | xargs touch");
    script(cluster.scratch(), "echo late > input");
    let put = format!(
        "--execute=key put vol/data/dir/999 {}/input",
        cluster.scratch().display()
    );
    cluster.succeed(&[
        "sh",
        "--execute=snapshot restore vol/data empty --no-wait",
        &put,
    ]);
    await_end(&cluster);
    assert_eq!(script(&bucket, "ls dir; cat dir/999"), "999\nlate\n");
}

#[test]
fn a_file_that_gets_its_first_name_during_a_restore_stays_and_a_moved_directory_is_reported() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "data");
    script(&bucket, "mkdir x y; echo good | tee x/f y/f");
    cluster.sh("snapshot create vol/data good");
    script(
        &bucket,
        "echo bad > x/f; rm y/f; mkdir dir; cd dir; seq 3000 | xargs touch",
    );
    let unnamed = fs::File::options()
        .write(true)
        .custom_flags(nix::libc::O_TMPFILE)
        .open(&bucket)
        .unwrap();
    unnamed.write_all_at(b"late", 0).unwrap();
    unnamed.sync_all().unwrap();

    restore(&cluster, "vol/data good --no-wait");
    // The job may reach either file first.
    let descriptor = format!("/proc/{}/fd/{}", std::process::id(), unnamed.as_raw_fd());
    let is_linked = script(
        &bucket,
        &format!("mv x moved; if ln -L {descriptor} y/f; then echo linked; fi"),
    ) == "linked\n";
    let job = await_end(&cluster);
    assert_eq!(
        script(&bucket, "cat y/f"),
        if is_linked { "late" } else { "good\n" }
    );
    let is_missed = script(&bucket, "cat moved/f") == "bad\n";
    println!("linked: {is_linked}, missed: {is_missed}");
    assert!(
        job["skipped"].as_u64().unwrap() >= u64::from(is_linked) + u64::from(is_missed),
        "{job}"
    );
}

#[test]
fn a_deleted_directory_comes_back_with_its_quota() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "data");
    script(
        &bucket,
        "mkdir -p team/own kept; echo 1 >team/own/f; ln team/own/f team/own/g",
    );
    cluster.sh("key setquota vol/data/team --space-quota 1MB");
    cluster.sh("key setquota vol/data/team/own --namespace-quota 3");
    cluster.sh("key setquota vol/data/kept --namespace-quota 1");
    let before = snapshot(&cluster, "good");
    cluster.sh("key clrquota vol/data/kept --namespace-quota");
    // Without a quota left, the mount buffers its changes freely.
    script(&bucket, "rm -r team");

    restore(&cluster, "vol/data good");
    assert_same(&before, &capture(&bucket), "after the restore");
    script(
        &bucket,
        "touch kept/1 kept/2 team/own/3; touch team/own/4 2>&1 | grep quota
         dd if=/dev/zero of=team/large bs=1M count=2 conv=fsync 2>&1 | grep quota",
    );
}

#[test]
fn a_recreated_quota_refuses_no_tree_that_has_fit_into_it() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "data");
    script(
        &bucket,
        "mkdir -p team/z; seq 9 | tee team/a team/b; ln team/a team/z/link",
    );
    cluster.sh("key setquota vol/data/team --space-quota 1MB");
    cluster.sh("snapshot create vol/data linked");
    let before = capture(&bucket.join("team"));
    script(&bucket, "mv team gone");
    restore(&cluster, "vol/data linked team");
    assert_same(
        &before,
        &capture(&bucket.join("team")),
        "beside the moved tree",
    );

    // The directory `z` moves back with more entries than the snapshot has.
    script(&bucket, "rm -r gone team/z/link");
    cluster.sh("key setquota vol/data/team --namespace-quota 3");
    let before = snapshot(&cluster, "full");
    script(&bucket, "mv team/z .; rm -r team; touch z/new");
    restore(&cluster, "vol/data full");
    assert_same(&before, &capture(&bucket), "in a full directory");
}
