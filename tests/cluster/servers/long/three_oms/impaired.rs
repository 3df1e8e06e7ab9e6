//! OMs with a corrupt database or a full disk.

use std::fs;
use std::path::PathBuf;

use ozone_tests::corrupt::{flip, flip_table};
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use crate::three_oms::{TIMEOUT, refusal, start, transfer};

/// Creates the key `name/0` and the snapshot `name`, which flushes the key's row to a new file on every OM.
fn flush_key(cluster: &Daemons, name: &str) {
    cluster.succeed(&["freon", "ockg", "-n", "1", "-s", "0", "-p", name]);
    cluster.succeed(&["sh", "snapshot", "create", "vol1/bucket1", name]);
    cluster.assert_equal_oms();
}

fn db(cluster: &Daemons, om: usize) -> PathBuf {
    cluster.om_dir(om).join("om.db")
}

fn damage_snapshots(cluster: &Daemons, om: usize) {
    for snapshot in fs::read_dir(db(cluster, om).join("snapshots")).unwrap() {
        flip(&snapshot.unwrap().path().join("CURRENT"), 0);
    }
}

fn logged(cluster: &Daemons, om: usize, words: &str) -> usize {
    cluster.log(Daemon::OmNode(om)).matches(words).count()
}

fn wait_logged(cluster: &mut Daemons, om: usize, words: &str) {
    wait_for(TIMEOUT, || {
        cluster.assert_running();
        (logged(cluster, om, words) > 0)
            .then_some(())
            .ok_or(format!("om{om} has not logged {words:?}"))
    });
}

fn wait_restored(cluster: &mut Daemons, om: usize) {
    wait_logged(cluster, om, "this replica has a new copy");
    wait_for(TIMEOUT, || cluster.ready(Daemon::OmNode(om)));
    let old = cluster.om_dir(om).join("om.db.previous");
    wait_for(TIMEOUT, || {
        (!old.exists())
            .then_some(())
            .ok_or(format!("{old:?} remains"))
    });
}

#[test]
fn a_corrupt_om_fails_no_request_and_restores_itself() {
    let mut cluster = start(&[], 3);
    // A read on the leader.
    flush_key(&cluster, "read");
    transfer(&cluster, 1);
    flip_table(&db(&cluster, 1), "fileTable");
    cluster.succeed(&["sh", "key", "info", "vol1/bucket1/read/0"]);
    wait_restored(&mut cluster, 1);

    // An apply on a follower.
    flush_key(&cluster, "apply");
    transfer(&cluster, 1);
    // The restart empties its caches.
    cluster.stop(Daemon::OmNode(2));
    flip_table(&db(&cluster, 2), "fileTable");
    cluster.spawn(Daemon::OmNode(2));
    cluster.succeed(&["sh", "key", "rename", "vol1/bucket1", "apply/0", "apply/1"]);
    wait_restored(&mut cluster, 2);

    // A read of a snapshot, whose live database is intact.
    transfer(&cluster, 3);
    damage_snapshots(&cluster, 3);
    cluster.succeed(&["sh", "key", "info", "vol1/bucket1/.snapshot/read/read/0"]);
    wait_restored(&mut cluster, 3);
    cluster.assert_equal_oms();
}

#[test]
fn an_om_keeps_a_database_that_it_cannot_open_until_it_has_an_intact_copy() {
    let purging = [
        ("ozone.om.ratis.log.purge.gap", "20"),
        ("ozone.om.ratis.segment.size", "16KB"),
    ];
    let mut cluster = start(&purging, 3);
    cluster.succeed(&["freon", "ockg", "-n", "100", "-s", "1000"]);
    flush_key(&cluster, "key");
    (1..=3).for_each(|om| cluster.kill9(Daemon::OmNode(om)));
    let current = db(&cluster, 1).join("CURRENT");
    fs::write(&current, "damaged").unwrap();
    // The only source is corrupt too, and does not know that yet.
    damage_snapshots(&cluster, 2);
    (1..=2).for_each(|om| cluster.spawn(Daemon::OmNode(om)));
    wait_logged(&mut cluster, 1, "is corrupt too");
    wait_logged(&mut cluster, 2, "the database is corrupt");
    cluster.kill9(Daemon::OmNode(1));
    cluster.spawn(Daemon::OmNode(1));
    // This write needs the vote and the log of om1.
    cluster.succeed(&["sh", "volume", "create", "meanwhile"]);
    let (status, health) = wait_for(TIMEOUT, || cluster.health(Daemon::OmNode(1)));
    assert!(
        status == 503 && health.to_string().contains("CURRENT"),
        "{health}"
    );
    let error = refusal(&cluster, &["admin", "om", "checksum"]);
    assert!(error.contains("om1 is corrupt"), "{error}");
    assert_eq!(fs::read(&current).unwrap(), b"damaged");

    cluster.spawn(Daemon::OmNode(3));
    (1..=2).for_each(|om| wait_restored(&mut cluster, om));
    cluster.kill9(Daemon::OmNode(3));
    fs::remove_dir_all(db(&cluster, 3)).unwrap();
    cluster.spawn(Daemon::OmNode(3));
    wait_restored(&mut cluster, 3);
    assert_eq!(
        cluster.assert_equal_oms()["tables"]["volumeTable"]["rows"],
        2
    );
}

#[test]
fn the_scrubber_finds_damage_in_a_snapshot_that_no_request_reads() {
    let mut cluster = start(&[("ozone.metadata.scrub.interval", "1s")], 3);
    flush_key(&cluster, "key");
    let snapshot = |om| {
        let mut all = fs::read_dir(db(&cluster, om).join("snapshots")).unwrap();
        all.next().unwrap().unwrap().path()
    };
    // A copy, because the live database shares the original file.
    let copy = cluster.dir().join("copy");
    ozone_tests::shell::run(&snapshot(1), "cp", &["-r", ".", copy.to_str().unwrap()]);
    let file = flip_table(&copy, "fileTable");
    fs::rename(&file, snapshot(1).join(file.file_name().unwrap())).unwrap();
    fs::remove_dir_all(snapshot(2)).unwrap();
    (1..=2).for_each(|om| wait_restored(&mut cluster, om));
    assert_eq!(logged(&cluster, 3, "the database is corrupt"), 0);
    cluster.assert_equal_oms();
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_fails_no_write() {
    let disk = PowerDisk::sized(256 << 20);
    let mut cluster = start(&[], 2);
    cluster.configure_oms(3..=3);
    std::os::unix::fs::symlink(disk.path(), cluster.om_dir(3)).unwrap();
    cluster.spawn_with(Daemon::OmNode(3), &["--bootstrap"]);
    cluster.wait_for_voters(3);
    transfer(&cluster, 3);
    disk.fill_until_free(32 << 20);
    wait_logged(&mut cluster, 3, "disk nearly full");
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    assert_ne!(cluster.om_leader(), 3);
    let error = refusal(&cluster, &["admin", "om", "transfer", "-n", "om3"]);
    assert!(error.contains("om3 has a full disk"), "{error}");
    disk.free();
    transfer(&cluster, 3);
}
