//! An OM that goes back in time, or is lost.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirEntryExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use ozone_tests::ageing::EAGER;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::ports::free_ports;
use ozone_tests::refused::{assert_logged, assert_refused};
use ozone_tests::s3::Gateway;
use ozone_tests::shell::errno;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, Refused, http};
use serde_json::Value;

use super::report_position;
use crate::disasters::{copy_dir, put_back};
use crate::upgrade::finalize;

const TIMEOUT: Duration = Duration::from_secs(120);
const SIZE: usize = 200_000;
const NEW_EPOCH: &str = "a new epoch begins";

/// Starts a cluster whose OM has all its data in `om/`, and whose SCM in `metadata/`.
fn cluster() -> Daemons {
    cluster_with(&[])
}

fn cluster_with(more: &[(&'static str, &'static str)]) -> Daemons {
    let dirs = [
        ("ozone.om.db.dirs", "{dir}/om/db"),
        ("ozone.om.ratis.storage.dir", "{dir}/om/log"),
    ];
    let properties = [&EAGER[..], &dirs, more].concat();
    let mut cluster = Daemons::new(DaemonOptions {
        properties,
        ..DaemonOptions::default()
    });
    cluster.start_servers();
    create_bucket(&cluster);
    cluster
}

fn create_bucket(cluster: &Daemons) {
    // An error means that the volume exists.
    cluster.ozone(&["sh", "volume", "create", "s3v"]);
    cluster.succeed(&["sh", "bucket", "create", "s3v/data"]);
}

fn mount(cluster: &mut Daemons) -> PathBuf {
    cluster.start_one(Daemon::Mount);
    cluster.mountpoint().join("s3v/data")
}

fn save(cluster: &Daemons, name: &str) {
    let dir = cluster.dir().join(name);
    copy_dir(&dir, &dir.with_extension("copy"));
}

fn restore(cluster: &Daemons, name: &str) {
    let dir = cluster.dir().join(name);
    put_back(&dir.with_extension("copy"), &dir);
}

/// Kills the OM, runs `action` on its directory, and starts it.
fn with_om_down(cluster: &mut Daemons, action: fn(&Daemons, &str)) {
    cluster.kill9(Daemon::Om);
    action(cluster, "om");
    cluster.start_one(Daemon::Om);
}

fn content(name: &str) -> Vec<u8> {
    bytes(name.bytes().map(u64::from).sum(), SIZE)
}

fn key(cluster: &Daemons, verb: &str, name: &str) -> std::process::Output {
    cluster.ozone(&["sh", "key", verb, &format!("s3v/data/{name}")])
}

/// Writes a key, and returns its block.
fn put(cluster: &Daemons, name: &str) -> BlockLocation {
    let (file, key) = (cluster.dir().join("upload"), format!("s3v/data/{name}"));
    fs::write(&file, content(name)).unwrap();
    cluster.succeed(&["sh", "key", "put", &key, file.to_str().unwrap()]);
    BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", &key])).remove(0)
}

fn assert_intact(cluster: &Daemons, names: &[&str]) {
    for name in names {
        assert!(key(cluster, "cat", name).stdout == content(name), "{name}");
    }
}

fn await_replicas(cluster: &Daemons, block: &BlockLocation, count: usize) {
    wait_for(TIMEOUT, || {
        let found = cluster
            .datanode_numbers()
            .filter_map(|n| block.file(&cluster.data_dir(n)))
            .count();
        (found == count)
            .then_some(())
            .ok_or(format!("{found} replicas of {block:?}"))
    });
}

fn fsck(cluster: &Daemons, args: &[&str]) -> Value {
    let output = cluster.ozone(&[&["admin", "fsck", "--json", "--settle", "1s"], args].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn assert_suspended(cluster: &Daemons) {
    cluster
        .doctor()
        .finds("deletion_suspended", &["OM has begun a new epoch"]);
}

fn await_names(dir: &Path, expected: &[&str]) {
    wait_for(TIMEOUT, || {
        let listed = fs::read_dir(dir)
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<_> = listed.map_err(|error| error.to_string())?;
        names.sort();
        (names == expected)
            .then_some(())
            .ok_or(format!("{names:?}"))
    });
}

fn await_keys_in_recon(cluster: &Daemons, keys: usize) {
    wait_for(TIMEOUT, || {
        let (_, body) = http::get(cluster.http_port(Daemon::Recon), "/api/v1/clusterState")?;
        let state: Value = serde_json::from_str(&body).map_err(|error| error.to_string())?;
        (state["keys"] == keys).then_some(()).ok_or(body)
    });
}

/// Creates a file in the mount, and returns the object id and the data version of which its ETag consists.
fn new_ids(dir: &Path, gateway: &Gateway) -> [u64; 2] {
    write_durably(&dir.join("probe"), b"probe").unwrap();
    let response = gateway.s3.call("GET", "/data/probe", b"");
    let etag = response
        .header("etag")
        .expect(&response.text)
        .trim_matches('"');
    let digits = etag.trim_end_matches('-');
    let (id, version) = digits.split_at(digits.len() - 20);
    [id, version].map(|number| number.parse().unwrap())
}

fn assert_grown(ids: &[[u64; 2]]) {
    assert!(
        ids.is_sorted_by(|a, b| a[0] < b[0] && a[1] < b[1]),
        "{ids:?}"
    );
}

#[test]
fn an_old_copy_deletes_nothing_until_the_listed_losses_are_accepted() {
    // fsck does not wait for a dead datanode.
    let mut cluster = cluster_with(&[("ozone.scm.dead.node.interval", "10m")]);
    let dir = mount(&mut cluster);
    let [_, deleted, held] = ["kept", "deleted", "held"].map(|name| put(&cluster, name));
    with_om_down(&mut cluster, save);
    let newer = put(&cluster, "newer");
    fs::remove_file(dir.join("deleted")).unwrap();
    await_replicas(&cluster, &deleted, 0);
    assert!(
        !cluster.log(Daemon::Om).contains(NEW_EPOCH),
        "a crash is no restore"
    );

    with_om_down(&mut cluster, restore);
    assert_suspended(&cluster);
    await_names(&dir, &["deleted", "held", "kept"]);
    fs::remove_file(dir.join("held")).unwrap();
    let read = key(&cluster, "cat", "deleted");
    assert!(!read.status.success() && read.stdout.is_empty());
    let report = fsck(&cluster, &["--accept-losses", "--dry-run"]);
    assert_eq!(
        report["affected"][0]["path"], "/s3v/data/deleted",
        "{report}"
    );
    assert_eq!(
        [&report["unreadableExtents"], &report["unreferencedBlocks"]],
        [1, 1],
        "{report}"
    );

    let earlier_plan = report["plan"].as_str().unwrap().to_owned();

    cluster.kill9(Daemon::Datanode(1));
    let report = fsck(&cluster, &["--accept-losses"]);
    assert!(
        report["error"].to_string().contains("stays suspended"),
        "{report}"
    );
    cluster.start_one(Daemon::Datanode(1));

    // The deletion of `held` has waited. The same copy refers to its block again.
    with_om_down(&mut cluster, restore);
    await_replicas(&cluster, &newer, 3);
    wait_for(TIMEOUT, || {
        let report = fsck(&cluster, &["--accept-losses", "--plan", &earlier_plan]);
        assert_ne!(report["status"], "LOSSES_ACCEPTED");
        let is_refused = report["error"].to_string().contains("losses differ");
        is_refused.then_some(()).ok_or(report.to_string())
    });
    let accepted = wait_for(TIMEOUT, || {
        let shown = fsck(&cluster, &[]);
        let plan = shown["plan"].as_str().ok_or(shown.to_string())?;
        let report = fsck(&cluster, &["--accept-losses", "--plan", plan]);
        match report["status"] == "LOSSES_ACCEPTED" {
            true => Ok(report),
            false => Err(report.to_string()),
        }
    });
    // Nothing proves that the unreadable file has not moved to the block of `newer`.
    assert_eq!(accepted["deletedBlocks"], 0, "{accepted}");
    cluster.doctor().clears("deletion_suspended");
    assert_eq!(fsck(&cluster, &["--delete-leaked"])["deletedBlocks"], 0);
    await_replicas(&cluster, &newer, 3);
    await_names(&dir, &["deleted", "held", "kept"]);
    fs::remove_file(dir.join("deleted")).unwrap();
    wait_for(TIMEOUT, || {
        let report = fsck(&cluster, &["--delete-leaked"]);
        let has_deleted = report["deletedBlocks"].as_u64() > Some(0);
        has_deleted.then_some(()).ok_or(report.to_string())
    });
    await_replicas(&cluster, &newer, 0);
    await_replicas(&cluster, &held, 3);
    assert_intact(&cluster, &["kept", "held"]);
    cluster.stop(Daemon::Mount);
}

#[test]
fn running_clients_continue_in_the_restored_namespace_with_stale_descriptors() {
    let mut cluster = cluster();
    let (dir, gateway) = (mount(&mut cluster), Gateway::start(&cluster, "root"));
    cluster.start_one(Daemon::Recon);
    put(&cluster, "old");
    cluster.succeed(&["sh", "snapshot", "create", "s3v/data", "first"]);
    with_om_down(&mut cluster, save);
    assert_eq!(
        gateway
            .s3
            .call("PUT", "/data/lost", &content("lost"))
            .status,
        200
    );
    let mut ids = vec![new_ids(&dir, &gateway)];
    let mut files = ["old", "lost"].map(|name| {
        File::options()
            .read(true)
            .append(true)
            .open(dir.join(name))
            .unwrap()
    });
    files[0].write_all(b"lost tail").unwrap();
    files[0].sync_all().unwrap();
    assert_eq!(fs::read(dir.join("old")).unwrap().len(), SIZE + 9);
    await_keys_in_recon(&cluster, 3);
    report_position(&cluster);

    // The gateway returns only after the mount has entered the new epoch.
    gateway.signal(Signal::SIGSTOP);
    with_om_down(&mut cluster, restore);
    assert_suspended(&cluster);
    await_names(&dir, &["old"]);
    gateway.signal(Signal::SIGCONT);
    assert_eq!(
        gateway.s3.call("PUT", "/data/new", &content("new")).status,
        200
    );
    assert_eq!(gateway.s3.call("GET", "/data/lost", b"").status, 404);
    await_names(&dir, &["new", "old"]);
    await_keys_in_recon(&cluster, 2);
    for name in ["old", ".snapshot/first/old"] {
        assert!(
            fs::read(dir.join(name)).unwrap() == content("old"),
            "{name}"
        );
    }
    for mut file in files {
        assert_eq!(errno(file.write_all(b"late")), Errno::ESTALE);
        assert_eq!(errno(file.set_len(0)), Errno::ESTALE);
        assert_eq!(errno(file.sync_all()), Errno::ESTALE);
        let read = wait_for(TIMEOUT, || {
            file.read_at(&mut [0], 0)
                .err()
                .ok_or("the page is cached".to_owned())
        });
        assert_eq!(read.raw_os_error(), Some(Errno::ESTALE as i32));
    }
    assert_intact(&cluster, &["old", "new"]);
    ids.push(new_ids(&dir, &gateway));

    // Leases and snapshots work under the new numbers.
    let second = cluster.mount_again();
    let other = second.path().join("s3v/data");
    for entry in fs::read_dir(&dir).unwrap().map(Result::unwrap) {
        assert_eq!(
            entry.ino(),
            fs::metadata(other.join(entry.file_name())).unwrap().ino()
        );
    }
    cluster.succeed(&["sh", "snapshot", "create", "s3v/data", "second"]);
    write_durably(&other.join("old"), b"changed").unwrap();
    assert_eq!(fs::read(dir.join("old")).unwrap(), b"changed");
    assert!(fs::read(dir.join(".snapshot/second/old")).unwrap() == content("old"));
    let diff = cluster.succeed(&["sh", "snapshot", "diff", "s3v/data", "first", "second"]);
    assert!(diff.contains("new") && !diff.contains("lost"), "{diff}");
    drop(second);

    with_om_down(&mut cluster, restore);
    await_names(&dir, &["old"]);
    ids.push(new_ids(&dir, &gateway));
    assert_grown(&ids);
    cluster.doctor().accept_losses();
}

#[test]
fn old_copies_of_both_services_repeat_no_id() {
    let mut cluster = cluster();
    let (dir, gateway) = (mount(&mut cluster), Gateway::start(&cluster, "root"));
    put(&cluster, "old");
    let with_both_down = |cluster: &mut Daemons, action: fn(&Daemons, &str)| {
        cluster.kill9(Daemon::Om);
        cluster.kill9(Daemon::Scm);
        action(cluster, "om");
        action(cluster, "metadata");
        cluster.start_one(Daemon::Scm);
        cluster.start_one(Daemon::Om);
    };
    with_both_down(&mut cluster, save);
    let mut blocks = vec![put(&cluster, "new")];
    let mut ids = vec![new_ids(&dir, &gateway)];
    for _ in 0..2 {
        // The doctor makes each datanode exchange a heartbeat with SCM.
        cluster.doctor().findings();
        with_both_down(&mut cluster, restore);
        assert_suspended(&cluster);
        blocks.push(put(&cluster, "new"));
        await_names(&dir, &["new", "old"]);
        ids.push(new_ids(&dir, &gateway));
    }
    assert_grown(&ids);
    blocks
        .iter()
        .for_each(|block| await_replicas(&cluster, block, 3));
    cluster.doctor().accept_losses();
    blocks[..2]
        .iter()
        .for_each(|block| await_replicas(&cluster, block, 0));
    assert_intact(&cluster, &["old", "new"]);
}

#[test]
fn a_mount_notices_an_old_copy_while_scm_is_down_and_no_version_repeats() {
    let mut cluster = cluster();
    let (dir, gateway) = (mount(&mut cluster), Gateway::start(&cluster, "root"));
    with_om_down(&mut cluster, save);
    put(&cluster, "lost");
    let mut lost = File::options().append(true).open(dir.join("lost")).unwrap();
    let [_, lost_version] = new_ids(&dir, &gateway);
    report_position(&cluster);
    cluster.stop(Daemon::Om);
    cluster.kill9(Daemon::Scm);
    restore(&cluster, "om");
    cluster.start_one(Daemon::Om);
    await_names(&dir, &[]);
    let [_, version] = new_ids(&dir, &gateway);
    assert!(version > lost_version, "{version} follows {lost_version}");
    // The mount has chosen its own inode numbers.
    let tree = dir.join("tree");
    fs::create_dir(&tree).unwrap();
    let copy = ["fs", "-put", tree.to_str().unwrap(), "/s3v/data/tree/inner"];
    let error = String::from_utf8(cluster.ozone(&copy).stderr).unwrap();
    assert!(error.contains("is a subdirectory of itself"), "{error}");
    assert_eq!(fs::read_dir(tree).unwrap().count(), 0);
    // The log grows beyond the lost one.
    for _ in 0..50 {
        write_durably(&dir.join("inline"), b"inline").unwrap();
    }
    assert_eq!(errno(lost.write_all(b"late")), Errno::ESTALE);
    cluster.start_one(Daemon::Scm);
    assert_suspended(&cluster);
    cluster.doctor().accept_losses();
    assert_eq!(key(&cluster, "cat", "inline").stdout, b"inline");
}

#[test]
fn an_empty_namespace_over_stored_data_must_be_forced_and_keeps_the_blocks() {
    let mut cluster = cluster();
    put(&cluster, "old");
    cluster.stop(Daemon::Om);
    save(&cluster, "om");
    let om = cluster.dir().join("om");
    fs::remove_dir_all(&om).unwrap();
    let refused = Refused::from(&cluster.ozone(&["om", "--init"]));
    assert_refused(&refused, &["hold data", "backup restore", "--force"]);
    assert!(
        cluster
            .succeed(&["om", "--init", "--force", "--dry-run"])
            .starts_with("Would")
    );
    assert_refused(&cluster.refused(Daemon::Om), &["no VERSION file"]);

    let address = cluster.property("ozone.om.address").to_owned();
    cluster.set(
        "ozone.om.address",
        &format!("127.0.0.1:{}", free_ports(1)[0]),
    );
    cluster.succeed(&["om", "--init", "--force"]);
    cluster.start_one(Daemon::Om);
    assert_suspended(&cluster);
    assert_eq!(fsck(&cluster, &[])["unreferencedBlocks"], 1);

    // SCM learns the address of an idle OM too. With another one, the old copy would stop for a rival.
    cluster.kill9(Daemon::Om);
    cluster.set("ozone.om.address", &address);
    cluster.start_one(Daemon::Om);
    report_position(&cluster);
    with_om_down(&mut cluster, restore);
    cluster.doctor().accept_losses();
    assert_intact(&cluster, &["old"]);
}

#[test]
fn a_group_of_old_copies_begins_an_epoch_but_a_superseded_or_empty_one_stops() {
    let mut cluster = Daemons::with_oms(DaemonOptions::single_replica(), 3);
    create_bucket(&cluster);
    put(&cluster, "old");
    let mut running = vec![1, 2, 3];
    let restart = |cluster: &mut Daemons, running: &mut Vec<usize>, action: fn(&Daemons, usize)| {
        running
            .drain(..)
            .for_each(|n| cluster.kill9(Daemon::OmNode(n)));
        for n in 1..=3 {
            action(cluster, n);
            cluster.spawn(Daemon::OmNode(n));
            running.push(n);
        }
    };
    let await_exit = |cluster: &mut Daemons, running: &mut Vec<usize>, words: &[&str]| {
        // The last member has no quorum.
        for _ in 0..2 {
            let ended = wait_for(TIMEOUT, || {
                let ended = running
                    .iter()
                    .position(|n| cluster.ended(Daemon::OmNode(*n)).is_some());
                ended.ok_or("the leader runs".to_owned())
            });
            assert_logged(&cluster.log(Daemon::OmNode(running.remove(ended))), words);
        }
    };
    restart(&mut cluster, &mut running, |cluster, n| {
        save(cluster, &format!("om{n}"))
    });
    cluster.wait_for_voters(3);
    put(&cluster, "lost");
    assert!(fsck(&cluster, &["--accept-losses"])["deletionSuspended"].is_null());

    let go_back = |cluster: &Daemons, n| restore(cluster, &format!("om{n}"));
    restart(&mut cluster, &mut running, go_back);
    assert_suspended(&cluster);
    put(&cluster, "new");
    assert_intact(&cluster, &["old", "new"]);
    cluster.assert_equal_oms();

    restart(&mut cluster, &mut running, go_back);
    await_exit(
        &mut cluster,
        &mut running,
        &["has since begun epoch", "--bootstrap"],
    );
    restart(&mut cluster, &mut running, |cluster, n| {
        fs::remove_dir_all(cluster.om_dir(n)).unwrap();
        assert!(
            cluster
                .om_command(n, &["--init"])
                .status()
                .unwrap()
                .success()
        );
    });
    await_exit(&mut cluster, &mut running, &["hold data", "--force"]);
}

#[test]
fn a_copy_from_before_the_finalization_begins_an_epoch_and_spares_the_newer_backup() {
    let mut cluster = cluster_with(&[
        ("ozone.om.init.default.layout.version", "17"),
        ("ozone.backup.dir", "{dir}/backups"),
        ("ozone.backup.keep", "1"),
    ]);
    with_om_down(&mut cluster, save);
    finalize(&cluster);
    put(&cluster, "newer");
    let back_up = |cluster: &Daemons| cluster.succeed(&["admin", "backup", "create"]);
    back_up(&cluster);
    report_position(&cluster);

    with_om_down(&mut cluster, restore);
    assert_suspended(&cluster);
    back_up(&cluster);
    cluster.kill9(Daemon::Om);
    // The OM may have replaced the first backup, so its id comes from the note.
    let plan = cluster.ozone(&["admin", "backup", "restore", "om", "--dry-run"]);
    let note = String::from_utf8_lossy(&plan.stderr);
    let (_, newer) = note
        .split_once("to undo that step, restore ")
        .unwrap_or_else(|| panic!("{plan:?}"));
    cluster.succeed(&["admin", "backup", "restore", "om", newer.trim_end()]);
    cluster.start_one(Daemon::Om);
    assert_intact(&cluster, &["newer"]);
}

#[test]
fn a_restore_during_a_pending_upgrade_begins_an_epoch_before_it_serves() {
    let mut cluster = cluster_with(&[
        ("ozone.om.init.default.layout.version", "17"),
        ("hdds.scm.init.default.layout.version", "9"),
        ("ozone.backup.dir", "{dir}/backups"),
    ]);
    put(&cluster, "older");
    cluster.succeed(&["admin", "backup", "create"]);
    put(&cluster, "lost");
    cluster.kill9(Daemon::Om);
    cluster.succeed(&["admin", "backup", "restore", "om"]);
    cluster.start_one(Daemon::Om);
    put(&cluster, "newer");
    assert!(cluster.log(Daemon::Om).contains(NEW_EPOCH));
    finalize(&cluster);
    assert_suspended(&cluster);
    cluster.doctor().accept_losses();
    assert_intact(&cluster, &["older", "newer"]);
}
