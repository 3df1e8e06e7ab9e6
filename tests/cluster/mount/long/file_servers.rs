//! The long tests of [`crate::file_servers`].

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use ozone_tests::power::PowerDisk;
use ozone_tests::{Cluster, ClusterOptions};

use crate::file_servers::play;

/// A cluster and an ext4 filesystem that all users can reach.
fn start() -> (Cluster, PowerDisk) {
    let cluster = Cluster::start(ClusterOptions::default());
    let ext4 = PowerDisk::sized(512 << 20);
    for dir in [cluster.scratch(), ext4.path().parent().unwrap()] {
        fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    }
    (cluster, ext4)
}

#[track_caller]
fn assert_same(case: &str, found: &str, expected: &str) {
    assert!(!expected.is_empty(), "{case} prints nothing");
    let pairs = found.lines().zip(expected.lines()).enumerate();
    let different: Vec<_> = pairs.filter(|(_, (a, b))| a != b).collect();
    assert!(
        different.is_empty(),
        "{case}, (line, (mount, ext4)): {different:#?}"
    );
    assert_eq!(found, expected, "{case}");
}

fn compare(scenarios: &[&str]) {
    let (cluster, ext4) = start();
    let buffering = cluster.mount_again_with("relatime");
    let unbuffered = cluster.mount_again_with("relatime,sync");
    let (one, two) = (
        buffering.path().join("vol/one"),
        unbuffered.path().join("vol/two"),
    );
    fs::create_dir_all(&one).unwrap();
    let other = cluster.bucket("vol", "two");
    cluster.await_delegation(&one);
    for scenario in scenarios {
        let play_in = |a: &Path, b: &Path| {
            fs::create_dir(a.join(scenario)).unwrap();
            play(scenario, &a.join(scenario), &b.join(scenario))
        };
        let expected = play_in(&ext4.path(), &ext4.path());
        assert_same(
            &format!("{scenario} on one mount"),
            &play_in(&one, &one),
            &expected,
        );
        assert_same(
            &format!("{scenario} on two mounts"),
            &play_in(&two, &other),
            &expected,
        );
    }
}

#[test]
fn directory_positions_stay_valid_while_names_are_added_and_removed() {
    compare(&["positions"]);
}

#[test]
fn an_overlay_keeps_its_upper_layer_on_the_mount() {
    compare(&["whiteouts", "unnamed_files", "overlay"]);
}

#[test]
fn acls_and_set_group_id_behave_as_on_ext4() {
    compare(&["acls", "set_group_id"]);
}

#[test]
fn a_changed_attribute_is_visible_while_a_commit_is_in_flight() {
    let cluster = Cluster::shared();
    let bucket = cluster.bucket(&cluster.volume(), "one");
    cluster.await_delegation(&bucket);
    let seen = play("attributes_during_commits", &bucket, &cluster.mountpoint());
    assert_eq!(seen, "True\n".repeat(100));
}

#[test]
fn birth_times_access_times_and_preallocated_blocks_are_reported() {
    compare(&["birth_time", "access_times", "preallocation"]);
}

#[test]
fn file_handles_survive_renames_and_a_restart() {
    let (mut cluster, ext4) = start();
    let [saved, used] =
        ["save_handles", "use_handles"].map(|scenario| play(scenario, &ext4.path(), &ext4.path()));
    let (one, two) = (cluster.bucket("vol", "one"), cluster.bucket("vol", "two"));
    assert_same("one mount", &play("save_handles", &one, &one), &saved);
    let second = cluster.mount_again_with("sync");
    let other = second.path().join("vol/two");
    assert_same("two mounts", &play("save_handles", &other, &two), &saved);
    drop(second);
    cluster.kill9();
    cluster.restart();
    for bucket in [one, two] {
        assert_same("restarted", &play("use_handles", &bucket, &bucket), &used);
    }
}

#[test]
fn an_object_store_has_the_directory_times_default_acls_and_file_handles_of_ext4() {
    let (mut cluster, ext4) = start();
    let on_ext4 = |scenario| play(scenario, &ext4.path(), &ext4.path());
    cluster.sh("volume create vol");
    let [one, two] = ["vol/one", "vol/two"].map(|name| {
        cluster.sh(&format!("bucket create --layout obs {name}"));
        cluster.mountpoint().join(name)
    });
    // As on ext4, other users can enter.
    for dir in [&cluster.mountpoint().join("vol"), &one, &two] {
        fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    }
    let second = cluster.mount_again_with("sync");
    let other = second.path().join("vol/two");
    cluster.await_delegation(&one);
    for scenario in ["directory_times", "save_key_handles", "team"] {
        let expected = on_ext4(scenario);
        assert_eq!(play(scenario, &one, &one), expected, "one mount");
        assert_eq!(play(scenario, &other, &two), expected, "two mounts");
    }
    drop(second);
    cluster.kill9();
    cluster.restart();
    for bucket in [one, two] {
        assert_same(
            "restarted",
            &play("use_handles", &bucket, &bucket),
            &on_ext4("use_handles"),
        );
    }
}
