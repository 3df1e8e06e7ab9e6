//! An SCM that goes back in time, or is lost.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use ozone_tests::blocks::BlockLocation;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::erasure::SCHEME;
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::scms::{ALL, Scms, TIMEOUT};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, metrics};

use crate::disasters::{copy_dir, put_back};
use crate::upgrade::finalize;

/// Too large to be stored inline.
const KEY_SIZE: usize = 100 << 10;
/// The protobuf tag of `ScmPosition.last_container`.
const COUNTER_TAG: u64 = 6 << 3;
const DISPUTE: &str = "alone claims";
const NEW_EPOCH: &str = "began a new epoch";

fn options(datanodes: usize) -> DaemonOptions {
    DaemonOptions {
        datanodes,
        replication: if datanodes < 3 { "ONE" } else { "THREE" },
        properties: vec![
            ("ozone.block.deleting.service.interval", "1s"),
            ("hdds.heartbeat.interval", "500ms"),
            ("ozone.om.freed.block.grace", "1s"),
        ],
        ..DaemonOptions::default()
    }
}

fn run(cluster: &Daemons, line: &str) -> String {
    cluster.succeed(&line.split(' ').collect::<Vec<_>>())
}

fn others(cluster: &Daemons) -> Vec<Daemon> {
    cluster
        .datanode_numbers()
        .map(Daemon::Datanode)
        .chain([Daemon::Om])
        .collect()
}

fn start_others(cluster: &mut Daemons) {
    run(cluster, "om --init");
    for daemon in others(cluster) {
        cluster.start_one(daemon);
    }
    run(cluster, "sh volume create vol");
    run(cluster, "sh bucket create vol/bucket");
}

fn put_with(cluster: &Daemons, n: u64, flags: &str) -> BlockLocation {
    let source = cluster.dir().join("source");
    fs::write(&source, bytes(n, KEY_SIZE)).unwrap();
    run(
        cluster,
        &format!("sh key put {flags}vol/bucket/{n} {}", source.display()),
    );
    BlockLocation::parse_all(&run(cluster, &format!("sh key info vol/bucket/{n}"))).remove(0)
}

fn put(cluster: &Daemons, n: u64) -> BlockLocation {
    put_with(cluster, n, "")
}

fn delete(cluster: &Daemons, n: u64) {
    run(cluster, &format!("sh key delete vol/bucket/{n}"));
}

fn assert_readable(cluster: &Daemons, keys: &[u64]) {
    for &n in keys {
        let output = cluster.ozone(&["sh", "key", "cat", &format!("vol/bucket/{n}")]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.stdout == bytes(n, KEY_SIZE), "key {n}: {error}");
    }
}

fn files(cluster: &Daemons, block: &BlockLocation) -> Vec<PathBuf> {
    cluster
        .datanode_numbers()
        .filter_map(|n| block.file(&cluster.data_dir(n)))
        .collect()
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    wait_for(TIMEOUT, || {
        holds().then_some(()).ok_or(format!("expected {what}"))
    });
}

fn wait_closed(cluster: &Daemons, block: &BlockLocation) {
    let info = format!("admin container info {}", block.container);
    wait_until("a closed container", || {
        run(cluster, &info).contains("Container State: CLOSED")
    });
}

fn close(cluster: &Daemons, block: &BlockLocation) {
    run(
        cluster,
        &format!("admin container close {}", block.container),
    );
    wait_closed(cluster, block);
}

fn wait_for_epoch(cluster: &Daemons, reason: &str) {
    cluster.doctor().finds("deletion_suspended", &[reason]);
    cluster.doctor().clears("safe_mode");
}

/// Ends the suspension, and waits for a healthy cluster.
fn accept(cluster: &Daemons) {
    cluster.doctor().accept_losses();
    wait_for(TIMEOUT, || {
        let output = cluster.doctor().run(&[]);
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success().then_some(()).ok_or(report)
    });
}

/// Counts the commands of a kind that SCM 1 has applied since its start.
fn applied(cluster: &Daemons, op: &str) -> u64 {
    metrics::sum(
        cluster.http_port(Daemon::Scm),
        "scm_applied_commands_total",
        &[format!("op=\"{op}\"")],
    )
}

fn wait_applied(scms: &Scms, op: &str) {
    wait_until(op, || applied(&scms.daemons, op) > 0);
}

fn copy_of(scms: &Scms, n: usize) -> PathBuf {
    scms.dir(n).with_extension("copy")
}

fn take_copies(scms: &mut Scms, members: &[usize]) {
    restart(scms, members, |scms, n| {
        copy_dir(&scms.dir(n), &copy_of(scms, n))
    });
    scms.daemons.doctor().clears("safe_mode");
}

fn go_back(scms: &mut Scms, members: &[usize]) {
    restart(scms, members, |scms, n| {
        put_back(&copy_of(scms, n), &scms.dir(n))
    });
}

fn restart(scms: &mut Scms, members: &[usize], meanwhile: impl Fn(&Scms, usize)) {
    members.iter().for_each(|&n| scms.kill9(n));
    members.iter().for_each(|&n| meanwhile(scms, n));
    members.iter().for_each(|&n| scms.spawn(n));
    members.iter().for_each(|&n| scms.wait_healthy(n));
}

fn witness_file(cluster: &Daemons, n: usize) -> PathBuf {
    cluster
        .dir()
        .join(format!("datanode-{n}/metadata/datanode.witness"))
}

/// Returns the last varint of a datanode's saved position. Once there is a container, that is SCM's counter.
fn saved_counter(cluster: &Daemons, n: usize) -> u64 {
    let file = fs::read(witness_file(cluster, n)).unwrap_or_default();
    let mut reversed = file.into_iter().rev().map(u64::from);
    let mut value = reversed.next().unwrap_or(0);
    for byte in reversed {
        match byte {
            0x80.. => value = (value << 7) | (byte & 0x7f),
            COUNTER_TAG => return value,
            _ => break,
        }
    }
    0
}

/// Restarts datanode 1 with a position whose protobuf `field` has this value, under a valid CRC-32C.
fn forge_position(scms: &mut Scms, field: u8, mut value: u64) {
    let cluster_id = scms.version(1, "clusterID");
    let mut body = vec![0x0a, u8::try_from(cluster_id.len()).unwrap()];
    body.extend(cluster_id.bytes().chain([field << 3]));
    while value >= 0x80 {
        body.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    body.push(value.to_le_bytes()[0]);
    let checksum = !body.iter().fold(!0, |crc: u32, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| {
            (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78)
        })
    });
    scms.daemons.kill9(Daemon::Datanode(1));
    fs::write(
        witness_file(&scms.daemons, 1),
        [&checksum.to_be_bytes()[..], &body[..]].concat(),
    )
    .unwrap();
    scms.daemons.spawn(Daemon::Datanode(1));
}

fn rebuild(scms: &Scms, flags: &[&str]) -> String {
    let data = scms.daemons.data_dir(1);
    scms.succeed(
        1,
        &[&["scm", "--rebuild", data.to_str().unwrap()], flags].concat(),
    )
}

#[test]
fn an_old_copy_of_scm_adopts_newer_containers_repeats_no_id_and_deletes_only_after_agreement() {
    let mut scms = Scms::single(options(3));
    scms.start_primary();
    start_others(&mut scms.daemons);
    let emptied = put(&scms.daemons, 1);
    close(&scms.daemons, &emptied);
    let older = put(&scms.daemons, 2);
    take_copies(&mut scms, &[1]);

    let cluster = &scms.daemons;
    let chunks: Vec<_> = files(cluster, &emptied)
        .iter()
        .map(|file| file.with_file_name(""))
        .collect();
    delete(cluster, 1);
    wait_until("a deleted container", || {
        !chunks.iter().any(|dir| dir.exists())
    });
    close(cluster, &older);
    let mut issued = Vec::new();
    for n in 3..6 {
        let block = put(cluster, n);
        close(cluster, &block);
        issued.push(block);
    }
    issued.push(put(cluster, 6));
    assert!(!scms.log(1).contains(NEW_EPOCH));

    for n in [7, 8] {
        go_back(&mut scms, &[1]);
        wait_for_epoch(&scms.daemons, "old copy");
        let new = put(&scms.daemons, n);
        assert!(
            issued
                .iter()
                .all(|old| old.container < new.container && old.local < new.local)
        );
        issued.push(new);
    }
    assert_readable(&scms.daemons, &[2, 3, 4, 5, 6, 7, 8]);

    delete(&scms.daemons, 2);
    wait_applied(&scms, "AddDeletedBlocks");
    restart(&mut scms, &[1], |_, _| ());
    let cluster = &scms.daemons;
    wait_for_epoch(cluster, "old copy");
    close(cluster, &put(cluster, 9));
    assert_eq!(files(cluster, &older).len(), 3);
    accept(cluster);
    wait_until("a deleted block", || files(cluster, &older).is_empty());
    assert_eq!(scms.log(1).matches(NEW_EPOCH).count(), 2);
}

#[test]
fn failovers_begin_no_epoch_but_old_copies_of_three_scms_do_although_no_replica_is_new() {
    let mut scms = Scms::three(options(1));
    scms.start_primary();
    scms.join(2);
    scms.join(3);
    start_others(&mut scms.daemons);
    let block = put(&scms.daemons, 1);
    take_copies(&mut scms, &ALL);
    let paused = scms.leader();
    scms.signal(paused, Signal::SIGSTOP);
    close(&scms.daemons, &block);
    scms.signal(paused, Signal::SIGCONT);
    scms.wait_healthy(paused);
    scms.daemons.doctor().clears("safe_mode");
    // A restarted group may reach the same terms and indexes by elections alone, but not the same counter.
    let unused = run(&scms.daemons, "admin container create");
    let unused: u64 = unused.split(' ').nth(1).unwrap().parse().unwrap();
    wait_until("a saved position", || {
        saved_counter(&scms.daemons, 1) >= unused
    });
    assert!(ALL.iter().all(|&n| !scms.log(n).contains(NEW_EPOCH)));

    scms.daemons.kill9(Daemon::Datanode(1));
    go_back(&mut scms, &ALL);
    scms.daemons.start_one(Daemon::Datanode(1));
    wait_for_epoch(&scms.daemons, "old copy");
    put(&scms.daemons, 2);
    assert_readable(&scms.daemons, &[1, 2]);
    accept(&scms.daemons);
}

#[test]
fn a_lost_scm_is_rebuilt_under_a_running_mount_and_containers_keep_their_replication() {
    let mut scms = Scms::single(options(3));
    scms.start_primary();
    start_others(&mut scms.daemons);
    scms.daemons.start_one(Daemon::Mount);
    let bucket = scms.daemons.bucket("vol", "bucket");
    let closed = put(&scms.daemons, 1);
    close(&scms.daemons, &closed);
    let open = put(&scms.daemons, 2);
    let single = put_with(&scms.daemons, 3, "--type RATIS --replication ONE ");
    write_durably(&bucket.join("4"), &bytes(4, KEY_SIZE)).unwrap();
    let data = scms.daemons.data_dir(1);
    for (dir, word) in [
        (data.to_str().unwrap(), "scm.db"),
        ("/nowhere", "hdds.datanode.dir"),
    ] {
        assert_refused(
            &Refused::from(&scms.ozone(1, &["scm", "--rebuild", dir])),
            &[word],
        );
    }

    scms.lose_disk(1);
    // As the service unit does on an empty disk.
    scms.succeed(1, &["scm", "--init"]);
    let wrong = scms.version(1, "clusterID");
    assert!(rebuild(&scms, &["--dry-run"]).contains("ca.replaced-"));
    assert_eq!(scms.version(1, "clusterID"), wrong);
    rebuild(&scms, &[]);
    scms.start(1);
    wait_for_epoch(&scms.daemons, "rebuilt");
    assert!(fs::read(bucket.join("2")).unwrap() == bytes(2, KEY_SIZE));
    write_durably(&bucket.join("5"), &bytes(5, KEY_SIZE)).unwrap();
    scms.daemons.kill9(Daemon::Om);
    scms.daemons.start_one(Daemon::Om);
    let cluster = &scms.daemons;
    assert_readable(cluster, &[1, 2, 3, 4, 5]);
    assert!(put(cluster, 6).container > single.container);
    accept(cluster);
    for (block, copies) in [(closed, 3), (open, 3), (single, 1)] {
        wait_closed(cluster, &block);
        assert_eq!(files(cluster, &block).len(), copies);
    }
}

#[test]
fn a_replica_that_has_moved_is_found_and_a_deletion_from_before_the_epoch_is_cancelled() {
    let mut scms = Scms::single(options(1));
    scms.start_primary();
    start_others(&mut scms.daemons);
    let (moved, spared) = (put(&scms.daemons, 1), put(&scms.daemons, 2));
    take_copies(&mut scms, &[1]);
    let cluster = &mut scms.daemons;
    let new = Daemon::Datanode(cluster.add_datanode());
    cluster.start_one(new);
    let (_, health) = cluster.health(Daemon::Datanode(1)).unwrap();
    let decommission = format!(
        "admin datanode decommission --force {}",
        health["details"]["uuid"].as_str().unwrap()
    );
    run(cluster, &decommission);
    wait_until("a drained datanode", || {
        run(cluster, "admin datanode list").contains("DECOMMISSIONED")
    });
    cluster.retire_datanode(1);
    go_back(&mut scms, &[1]);
    wait_for_epoch(&scms.daemons, "old copy");
    wait_closed(&scms.daemons, &moved);
    assert_readable(&scms.daemons, &[1, 2]);

    // The start may have replayed earlier deletions.
    let replayed = applied(&scms.daemons, "AddDeletedBlocks");
    delete(&scms.daemons, 2);
    wait_until("the new deletion", || {
        applied(&scms.daemons, "AddDeletedBlocks") > replayed
    });
    restart(&mut scms, &[1], |scms, n| {
        drop(scms.succeed(n, &["scm", "--recover"]))
    });
    wait_for_epoch(&scms.daemons, "only member");
    wait_applied(&scms, "RemoveDeletedBlocks");
    assert!(spared.file(&scms.daemons.data_dir(2)).is_some());
    run(&scms.daemons, &decommission);
    accept(&scms.daemons);
}

#[test]
fn a_copy_from_before_the_finalization_adopts_later_stripes() {
    let mut scms = Scms::single(options(5));
    scms.daemons
        .set("hdds.scm.init.default.layout.version", "9");
    scms.start_primary();
    start_others(&mut scms.daemons);
    take_copies(&mut scms, &[1]);
    finalize(&scms.daemons);
    let (source, content) = (scms.daemons.dir().join("source"), bytes(1, 10 << 20));
    fs::write(&source, &content).unwrap();
    run(
        &scms.daemons,
        &format!("sh bucket create --type EC --replication {SCHEME} vol/striped"),
    );
    run(
        &scms.daemons,
        &format!("sh key put vol/striped/key {}", source.display()),
    );

    go_back(&mut scms, &[1]);
    let cluster = &scms.daemons;
    wait_for_epoch(cluster, "old copy");
    cluster.doctor().clears("containers_unknown");
    accept(cluster);
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/striped/key"])
            .stdout
            == content
    );
}

#[test]
fn a_false_position_of_one_datanode_only_pauses_deletion() {
    let mut scms = Scms::single(options(2));
    scms.daemons.set("ozone.scm.dead.node.interval", "10m");
    scms.start_primary();
    start_others(&mut scms.daemons);
    let (epoch, counter) = (2, 6);
    for (n, field, value) in [(1, epoch, 5), (2, counter, 1 << 51)] {
        let block = put(&scms.daemons, n);
        close(&scms.daemons, &block);
        forge_position(&mut scms, field, value);
        let cluster = &mut scms.daemons;
        cluster.doctor().finds("deletion_suspended", &[DISPUTE]);
        delete(cluster, n);
        wait_until("a queued deletion", || {
            applied(cluster, "AddDeletedBlocks") >= n
        });
        run(cluster, "admin container create");
        assert!(
            !cluster
                .ozone(&["admin", "fsck", "--accept-losses"])
                .status
                .success()
        );
        assert_eq!(files(cluster, &block).len(), 1);

        cluster.kill9(Daemon::Datanode(1));
        fs::remove_file(witness_file(cluster, 1)).unwrap();
        cluster.start_one(Daemon::Datanode(1));
        cluster.doctor().clears("deletion_suspended");
        wait_until("a deleted block", || files(cluster, &block).is_empty());
    }
    assert!(put(&scms.daemons, 3).container < 1000);
    assert!(!scms.log(1).contains(NEW_EPOCH));
}

#[test]
fn an_old_copy_that_hears_no_witness_repeats_no_id_and_keeps_the_data_of_a_late_one() {
    let mut scms = Scms::single(options(1));
    scms.start_primary();
    start_others(&mut scms.daemons);
    scms.daemons.doctor().clears("safe_mode");
    take_copies(&mut scms, &[1]);
    let lost = put(&scms.daemons, 1);
    scms.daemons.kill9(Daemon::Datanode(1));
    // As if it had not saved the last second.
    fs::write(witness_file(&scms.daemons, 1), "").unwrap();
    go_back(&mut scms, &[1]);

    let cluster = &mut scms.daemons;
    let ignorant = Daemon::Datanode(cluster.add_datanode());
    cluster.start_one(ignorant);
    cluster.doctor().clears("safe_mode");
    let new = put(cluster, 2);
    assert!(new.container > lost.container && new.local > lost.local);

    cluster.start_one(Daemon::Datanode(1));
    cluster.doctor().finds("deletion_suspended", &[DISPUTE]);
    cluster.doctor().finds("containers_unknown", &[]);
    cluster.kill9(Daemon::Datanode(1));
    cluster
        .doctor()
        .finds("deletion_suspended", &["witness is dead"]);
    cluster.start_one(Daemon::Datanode(1));
    restart(&mut scms, &[1], |scms, n| {
        drop(scms.succeed(n, &["scm", "--recover"]))
    });
    wait_for_epoch(&scms.daemons, "only member");
    accept(&scms.daemons);
    assert_readable(&scms.daemons, &[1, 2]);
}

/// Issues the files with which servers join and commands run.
fn issue_credentials(scms: &mut Scms) {
    let [join, root] =
        ["join.pem", "root.pem"].map(|name| scms.daemons.dir().join(name).display().to_string());
    scms.succeed(1, &["admin", "cert", "join", "--as=scm,om,datanode", &join]);
    scms.succeed(1, &["admin", "cert", "client", "root", &root]);
    scms.daemons
        .set("ozone.security.join.certificate.file", &join);
    scms.daemons
        .set("ozone.security.client.certificate.file", &root);
}

#[test]
fn a_secure_cluster_is_rebuilt_with_its_certificate_authority_and_without_it() {
    let mut scms = Scms::three(options(1));
    scms.daemons.set("ozone.security.enabled", "true");
    scms.start_primary();
    issue_credentials(&mut scms);
    start_others(&mut scms.daemons);
    put(&scms.daemons, 1);

    scms.kill9(1);
    assert!(rebuild(&scms, &[]).contains("authority is kept"));
    scms.start(1);
    wait_for_epoch(&scms.daemons, "rebuilt");
    assert_readable(&scms.daemons, &[1]);
    put(&scms.daemons, 2);

    scms.lose_disk(1);
    assert!(rebuild(&scms, &[]).contains("new certificate authority"));
    scms.start(1);
    issue_credentials(&mut scms);
    for (daemon, dir) in [
        (Daemon::Datanode(1), "datanode-1/metadata/dn"),
        (Daemon::Om, "metadata/om"),
    ] {
        scms.daemons.kill9(daemon);
        for name in ["certs", "keys/private.pem"] {
            let path = scms.daemons.dir().join(dir).join(name);
            fs::rename(&path, path.with_extension("old")).unwrap();
        }
        scms.daemons.start_one(daemon);
    }
    scms.join(2);
    scms.join(3);
    wait_for_epoch(&scms.daemons, "rebuilt");
    put(&scms.daemons, 3);
    assert_readable(&scms.daemons, &[1, 2, 3]);
    accept(&scms.daemons);
}
