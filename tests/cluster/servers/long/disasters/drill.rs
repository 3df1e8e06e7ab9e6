//! A secure cluster loses its three OMs after its encrypted data has moved. It returns from the newest backup, and then
//! from one before the moves. Its mirror in a second cluster has the files that the older backup lacks.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::ageing::EAGER;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::erasure::SCHEME;
use ozone_tests::schedule::await_snapshot;
use ozone_tests::scms::TIMEOUT;
use ozone_tests::tree::{assert_same, capture};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};
use serde_json::Value;

const OMS: usize = 3;
const FILES: u64 = 12;
/// The files below this number never change, and the others are deleted.
const UNCHANGED: u64 = 4;

fn content(n: u64) -> Vec<u8> {
    bytes(n, 200_000)
}

fn start() -> Daemons {
    let own = [
        ("ozone.security.enabled", "true"),
        ("ozone.backup.dir", "{dir}/backups"),
        // A stripe needs every datanode, also on a busy machine.
        ("ozone.scm.stale.node.interval", "5m"),
        ("ozone.scm.dead.node.interval", "10m"),
    ];
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes: 5,
        properties: [&EAGER[..], &own].concat(),
        ..DaemonOptions::default()
    });
    cluster.configure_oms(1..=OMS);
    cluster.start_secure_scm();
    cluster.start_datanodes_and_oms(OMS);
    cluster.succeed_line("sh volume create vol");
    cluster.succeed_line("sh bucket create --bucketkey=ozone-default vol/data");
    cluster.succeed_line("sh bucket create vol/home");
    cluster.start_one(Daemon::Mount);
    cluster
}

/// Returns the id of an OM's new backup.
fn back_up(cluster: &Daemons) -> String {
    let taken: Vec<Value> =
        serde_json::from_str(&cluster.succeed_line("admin backup create --json")).unwrap();
    let own = taken.iter().find(|it| it["service"] == "om").unwrap();
    own["id"].as_str().unwrap().to_owned()
}

/// Returns the files of the first block of a key, on all datanodes.
fn block_files(cluster: &Daemons, key: &str) -> Vec<PathBuf> {
    let blocks = BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", key]));
    let files = Vec::from_iter(
        cluster
            .datanode_numbers()
            .filter_map(|n| blocks[0].file(&cluster.data_dir(n))),
    );
    assert!(!files.is_empty(), "no datanode has {key}");
    files
}

/// Asserts that `change` makes the datanodes delete the first block of `key`.
fn frees_block_of(cluster: &Daemons, key: &str, change: impl FnOnce()) {
    let files = block_files(cluster, key);
    change();
    wait_for(TIMEOUT, || match files.iter().find(|it| it.exists()) {
        Some(file) => Err(format!("{file:?} of {key} still exists")),
        None => Ok(()),
    });
}

/// Destroys the first `running` OMs, and restores one on an empty disk: from the backup `id`, or else from the newest.
fn restore(cluster: &mut Daemons, running: usize, id: Option<&str>) {
    cluster.stop(Daemon::Mount);
    (1..=running).for_each(|n| cluster.kill9(Daemon::OmNode(n)));
    (1..=running).for_each(|n| fs::remove_dir_all(cluster.om_dir(n)).unwrap());
    let dir = format!("--set=ozone.metadata.dirs={}", cluster.om_dir(1).display());
    let command = [
        "admin",
        "backup",
        "restore",
        "om",
        "--set=ozone.om.node.id=om1",
        &dir,
    ];
    cluster.succeed(&[&command[..], id.as_slice()].concat());
    cluster.start_one(Daemon::OmNode(1));
    cluster.start_one(Daemon::Mount);
}

/// Empties the caches of the mount, and makes it release its blocks.
fn remount(cluster: &mut Daemons) {
    cluster.stop(Daemon::Mount);
    cluster.start_one(Daemon::Mount);
}

/// Deletes the files that may change, and lets their scheduled snapshots expire.
fn delete_others(dir: &Path) {
    (UNCHANGED..FILES).for_each(|n| fs::remove_file(dir.join(n.to_string())).unwrap());
    await_snapshot(dir);
}

#[track_caller]
fn assert_unchanged(dir: &Path) {
    for root in [dir, &dir.join(".snapshot/first")] {
        for n in 0..UNCHANGED {
            let path = root.join(n.to_string());
            let found = fs::read(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
            assert!(found == content(n), "{path:?} differs");
        }
    }
}

#[test]
fn the_newest_and_an_older_backup_restore_moved_files_and_the_mirror_continues() {
    let mut cluster = start();
    let far = Cluster::start(ClusterOptions {
        sets: vec!["ozone.security.enabled=true".into()],
        ..ClusterOptions::single_replica()
    });
    let (dir, target) = (
        cluster.mountpoint().join("vol/data"),
        far.mountpoint().join("vol/data"),
    );
    let mirror = format!(
        "mirror run vol/data vol/data --to-conf {}",
        far.site_file().display()
    );
    let write = |n: u64| write_durably(&dir.join(n.to_string()), &content(n)).unwrap();
    (0..UNCHANGED).for_each(write);
    cluster.succeed_line("sh snapshot create vol/data first");
    (UNCHANGED..FILES).for_each(write);
    cluster.succeed_line("sh snapshot schedule set vol/data --every 1s --keep 1");
    await_snapshot(&dir);
    cluster.succeed_line(&mirror);
    remount(&mut cluster);
    let older = back_up(&cluster);

    // The unchanged files move twice: into a stripe, and out of it once most of that is garbage.
    frees_block_of(&cluster, "vol/data/0", || {
        cluster.succeed_line(&format!(
            "sh bucket set-replication-config -t EC -r {SCHEME} --wait vol/data"
        ));
    });
    frees_block_of(&cluster, "vol/data/0", || {
        write(FILES);
        delete_others(&dir);
        cluster.succeed_line(&mirror);
    });
    let latest = capture(&dir);
    assert_same(&latest, &capture(&target), "at the mirror");

    // The last manual backup has only the first version of a document, which no snapshot protects.
    let thesis = dir.with_file_name("home").join("thesis");
    write_durably(&thesis, &content(100)).unwrap();
    remount(&mut cluster);
    back_up(&cluster);
    frees_block_of(&cluster, "vol/home/thesis", || {
        write_durably(&thesis.with_extension("new"), &content(101)).unwrap();
        fs::rename(thesis.with_extension("new"), &thesis).unwrap();
    });
    restore(&mut cluster, OMS, None);
    assert_same(&latest, &capture(&dir), "from the newest backup");
    assert!(fs::read(&thesis).unwrap() == content(101));
    cluster.assert_fsck_passes("/vol");

    restore(&mut cluster, 1, Some(&older));
    let later = FILES.to_string();
    assert!(!dir.join(&later).exists());
    assert_unchanged(&dir);
    cluster.doctor().accept_losses();
    cluster.doctor().finds("files_unreadable", &[]);
    (2..=OMS).for_each(|n| cluster.spawn_with(Daemon::OmNode(n), &["--bootstrap"]));
    cluster.wait_for_voters(OMS);
    delete_others(&dir);

    let refused = cluster.ozone(&Vec::from_iter(mirror.split(' ')));
    let names_remedy = String::from_utf8_lossy(&refused.stderr).contains("--discard-changes");
    assert!(!refused.status.success() && names_remedy, "{refused:?}");
    assert_same(&latest, &capture(&target), "after the refusal");
    write_durably(&dir.join(&later), &fs::read(target.join(&later)).unwrap()).unwrap();
    cluster.succeed_line(&format!("{mirror} --discard-changes"));

    wait_for(TIMEOUT, || {
        let fsck = cluster.ozone(&["admin", "fsck", "--settle", "1s", "--delete-leaked"]);
        fsck.status
            .success()
            .then_some(())
            .ok_or(format!("{fsck:?}"))
    });
    cluster.doctor().clears("files_unreadable");
    remount(&mut cluster);
    assert_unchanged(&dir);
    assert_same(
        &capture(&dir),
        &capture(&target),
        "after the resynchronisation",
    );
    cluster.assert_equal_oms();
}
