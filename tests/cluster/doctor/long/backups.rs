//! Backups that fail or are damaged, and lost files.

use std::fs;
use std::path::Path;

use ozone_tests::ageing::EAGER;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::corrupt::{find, flip};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::{Value, json};

use crate::fixture::{KEY, TIMEOUT, create_bucket, impatient, options, start, store_key};

/// Waits until the leader, which is one of `oms`, has failed to get backups for the freed `bytes`, and still holds them.
fn await_held(cluster: &Daemons, oms: &[Daemon], bytes: u64) {
    wait_for(TIMEOUT, || {
        let has_failed = oms
            .iter()
            .any(|om| cluster.log(*om).contains("too few OMs can take a backup"));
        let [held] = cluster.garbage_totals(["freed"]);
        (has_failed && held >= bytes)
            .then_some(())
            .ok_or(format!("{held} bytes wait"))
    });
}

fn block_of_key(cluster: &Daemons) -> BlockLocation {
    BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", KEY])).remove(0)
}

fn await_deletion(cluster: &Daemons) {
    let block = block_of_key(cluster);
    cluster.succeed(&["sh", "key", "delete", KEY]);
    await_freed(cluster, &block);
}

fn await_freed(cluster: &Daemons, block: &BlockLocation) {
    wait_for(TIMEOUT, || {
        block
            .file(&cluster.data_dir(1))
            .map_or(Ok(()), |file| Err(format!("{file:?} exists")))
    });
}

/// Returns the losses of each backup of the OM, oldest first.
fn losses(cluster: &Daemons, words: &[&str]) -> Value {
    let printed = cluster.succeed(&[&["admin", "backup"], words, &["--json"]].concat());
    let all: Vec<Value> = serde_json::from_str(&printed).unwrap();
    all.iter()
        .filter(|it| it["service"] == "om")
        .map(|it| it["mayLose"].clone())
        .collect()
}

#[test]
fn only_deleted_data_of_the_newest_backup_awaits_the_next_one() {
    let mut options = impatient(1);
    options.properties.extend(EAGER);
    options
        .properties
        .push(("ozone.om.compaction.enabled", "false"));
    let cluster = start(options);
    store_key(&cluster);
    let saved = block_of_key(&cluster);
    cluster.succeed(&["admin", "backup", "create"]);

    // The OM can list its backups, but cannot add one.
    let dir = cluster.dir().join("metadata/backups");
    let is_label =
        |path: &Path| path.ends_with("label") && path.to_string_lossy().contains("/backups/om_");
    let label = find(&dir, &is_label).remove(0);
    fs::remove_file(&label).unwrap();
    fs::create_dir(&label).unwrap();
    store_key(&cluster);
    await_held(&cluster, &[Daemon::Om], 1);
    await_deletion(&cluster);
    assert!(saved.file(&cluster.data_dir(1)).is_some());
    assert_eq!(losses(&cluster, &["list"]), json!([[]]));

    fs::remove_dir(&label).unwrap();
    await_freed(&cluster, &saved);
    for words in [
        &["list"][..],
        &["verify"],
        &["list", "--from", dir.to_str().unwrap()],
    ] {
        wait_for(TIMEOUT, || match losses(&cluster, words) {
            found if found == json!([["changed files"], []]) => Ok(()),
            found => Err(found.to_string()),
        });
    }
}

#[test]
fn deleted_data_awaits_a_backup_if_a_removed_om_has_the_only_one() {
    let mut options = DaemonOptions::default();
    options.properties.extend(EAGER);
    let mut cluster = Daemons::with_oms(options, 3);
    create_bucket(&cluster);
    store_key(&cluster);
    let saved = block_of_key(&cluster);
    cluster.succeed(&["admin", "backup", "create"]);
    cluster.succeed(&["admin", "om", "decommission", "--nodeid", "om3"]);
    wait_for(TIMEOUT, || {
        let status = cluster.ended(Daemon::OmNode(3));
        status.ok_or_else(|| "om3 runs".to_owned())
    });
    // The next leader has not seen the removal.
    for n in [1, 2] {
        cluster.kill9(Daemon::OmNode(n));
        fs::remove_dir_all(cluster.om_dir(n).join("backups")).unwrap();
    }
    for n in [1, 2] {
        cluster.spawn(Daemon::OmNode(n));
    }
    cluster.wait_for_voters(2);
    cluster.succeed(&["sh", "key", "delete", KEY]);
    await_freed(&cluster, &saved);
    let dir = cluster.om_dir(1).join("backups");
    let listed = cluster.succeed(&["admin", "backup", "list", "--from", dir.to_str().unwrap()]);
    assert!(listed.contains("compaction"), "{listed}");
}

#[test]
fn an_unreadable_file_is_reported_until_it_is_whole_or_deleted() {
    let mut options = impatient(1);
    options.properties.extend(EAGER);
    let mut cluster = start(options);
    let doctor = cluster.doctor();
    store_key(&cluster);
    let file = block_of_key(&cluster).file(&cluster.data_dir(1)).unwrap();
    let hidden = file.with_extension("hidden");
    let lose = |cluster: &Daemons| {
        fs::rename(&file, &hidden).unwrap();
        let checked = cluster.ozone(&["admin", "fsck", "--settle=0s"]);
        assert_eq!(checked.status.code(), Some(2), "{checked:?}");
    };
    lose(&cluster);
    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
    let found = doctor.finds("files_unreadable", &[KEY]);
    assert_eq!(found.severity, "critical");
    fs::rename(&hidden, &file).unwrap();
    doctor.cures(&found);

    lose(&cluster);
    doctor.finds("files_unreadable", &[KEY]);
    cluster.succeed(&["sh", "key", "delete", KEY]);
    doctor.clears("files_unreadable");
    cluster.kill9(Daemon::Datanode(1));
}

#[test]
fn moved_blocks_await_backups_of_most_oms_and_the_last_om_follows() {
    let mut options = DaemonOptions::default();
    options.properties.extend(EAGER);
    options
        .properties
        .push(("ozone.om.compaction.enabled", "false"));
    let mut cluster = Daemons::with_oms(options, 3);
    create_bucket(&cluster);
    let size = cluster.write_fragmented("other", "data", "image").len() as u64;
    cluster.succeed(&["admin", "backup", "create"]);
    let [first, second, third] = [1, 2, 3].map(|n| cluster.om_dir(n).join("backups"));
    let await_backup = |cluster: &Daemons, dir: &Path| {
        wait_for(TIMEOUT, || {
            let listed =
                cluster.succeed(&["admin", "backup", "list", "--from", dir.to_str().unwrap()]);
            listed.contains("compaction").then_some(()).ok_or(listed)
        });
    };
    fs::remove_dir_all(&second).unwrap();
    fs::write(&second, "not a directory").unwrap();
    cluster.kill9(Daemon::OmNode(3));
    cluster.succeed(&["admin", "compact", "/"]);
    await_backup(&cluster, &first);
    await_held(&cluster, &[1, 2].map(Daemon::OmNode), size);
    assert!(cluster.stored_bytes() >= 2 * size);
    fs::remove_file(&second).unwrap();
    cluster.await_stored_at_most(size * 9 / 8);

    // The third OM can list its backups, but cannot add one.
    let label = find(&third, &|path| path.ends_with("label")).remove(0);
    fs::remove_file(&label).unwrap();
    fs::create_dir(&label).unwrap();
    cluster.start_one(Daemon::OmNode(3));
    cluster.doctor().finds("backup_incomplete", &["om3"]);
    cluster.kill9(Daemon::OmNode(3));
    fs::remove_dir(&label).unwrap();
    cluster.start_one(Daemon::OmNode(3));
    await_backup(&cluster, &third);
    cluster.doctor().clears("backup_incomplete");
}

#[test]
fn only_moved_blocks_await_a_failing_backup_if_space_is_short_unless_backups_are_off() {
    let mut options = impatient(3);
    options.properties.extend(EAGER);
    options.properties.extend([
        ("ozone.om.compaction.enabled", "false"),
        ("ozone.backup.remote", "{dir}/remote"),
        ("ozone.backup.key.file", "{dir}/key"),
    ]);
    let mut cluster = start(options);
    let doctor = cluster.doctor();
    doctor.finds(
        "backup_missing",
        &["OM", "no known backup", "mount its filesystem"],
    );
    let size = cluster.write_fragmented("other", "data", "image").len() as u64;
    cluster.succeed(&["admin", "compact", "/"]);
    await_held(&cluster, &[Daemon::Om], size);
    assert!(cluster.stored_bytes() >= 2 * size);
    doctor.clears("backup_incomplete");

    store_key(&cluster);
    cluster.set("hdds.datanode.volume.min.free.space", "100TB");
    for datanode in (1..=3).map(Daemon::Datanode) {
        cluster.stop(datanode);
        cluster.start_one(datanode);
    }
    await_deletion(&cluster);
    assert!(cluster.stored_bytes() >= 2 * size);
    doctor.finds("backup_incomplete", &["space was short"]);
    assert!(cluster.log(Daemon::Om).contains("so deleted data is freed"));
    for is_enabled in ["false", "true"] {
        cluster.stop(Daemon::Om);
        cluster.set("ozone.backup.enabled", is_enabled);
        cluster.start_one(Daemon::Om);
        cluster.await_stored_at_most(size * 9 / 8);
    }
    let found = doctor.finds("backup_incomplete", &["turned off"]);
    fs::create_dir(cluster.dir().join("remote")).unwrap();
    fs::write(cluster.dir().join("key"), [b'a'; 32]).unwrap();
    doctor.cures(&found);
    doctor.clears("backup_missing");
}

#[test]
fn a_damaged_backup_is_reported_until_the_next_one() {
    let cluster = start(options(1));
    cluster.succeed(&["admin", "backup", "create"]);
    let dir = cluster.dir().join("metadata/backups");
    for chunk in find(&dir, &|path| path.parent().unwrap().ends_with("chunks")) {
        flip(&chunk, 33);
    }
    assert!(
        !cluster
            .ozone(&["admin", "backup", "verify"])
            .status
            .success()
    );
    let found = cluster.doctor().finds("backup_missing", &["damaged"]);
    cluster.doctor().cures(&found);
    cluster.succeed(&["admin", "backup", "verify"]);
}

#[test]
fn scheduled_backups_rotate_and_grow_old_when_their_store_hangs() {
    let mut options = options(1);
    options.properties.extend([
        ("ozone.backup.interval", "1s"),
        ("ozone.backup.keep", "2"),
        ("ozone.backup.key.file", "{dir}/key"),
    ]);
    let mut cluster = start(options);
    let (key, pipe) = (cluster.dir().join("key"), cluster.dir().join("pipe"));
    fs::write(&key, [b'a'; 32]).unwrap();
    let mut seen = std::collections::BTreeSet::new();
    wait_for(TIMEOUT, || {
        let listed = cluster.succeed(&["admin", "backup", "list", "--json"]);
        let all: Vec<Value> = serde_json::from_str(&listed).unwrap();
        assert!(all.len() <= 4, "{listed}");
        seen.extend(
            all.iter()
                .filter(|it| it["service"] == "om")
                .map(|it| it["id"].to_string()),
        );
        (seen.len() > 3).then_some(()).ok_or(listed)
    });
    // Each attempt reads the key, and a pipe never delivers it.
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    fs::rename(pipe, key).unwrap();
    cluster
        .doctor()
        .finds("backup_missing", &["OM", " old", "ended in time"]);
    cluster.kill9(Daemon::Om);
}
