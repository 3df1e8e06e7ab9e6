//! Backups that fail or are damaged.

use std::fs;
use std::path::Path;

use ozone_tests::ageing::EAGER;
use ozone_tests::corrupt::{find, flip};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use serde_json::Value;

use crate::fixture::{KEY, TIMEOUT, create_bucket, impatient, options, start, store_key};

/// Waits until a later deletion has reached a datanode.
fn overtake_moved_blocks(cluster: &Daemons) {
    store_key(cluster);
    await_deletion(cluster);
}

fn await_deletion(cluster: &Daemons) {
    let info = cluster.succeed(&["sh", "key", "info", KEY]);
    let block = ozone_tests::blocks::BlockLocation::parse_all(&info).remove(0);
    cluster.succeed(&["sh", "key", "delete", KEY]);
    wait_for(TIMEOUT, || {
        block
            .file(&cluster.data_dir(1))
            .map_or(Ok(()), |file| Err(format!("{file:?} exists")))
    });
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
    overtake_moved_blocks(&cluster);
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
fn moved_blocks_await_a_backup_even_if_space_is_short_unless_backups_are_off() {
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
    overtake_moved_blocks(&cluster);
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
    doctor.clears("backup_incomplete");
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
