//! The changes of other clients, and of the OM's workers, to a file under hsync.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use nix::errno::Errno;
use ozone_tests::content;
use ozone_tests::wait::wait_for;
use serde_json::json;

use super::{Fixture, Journal, TIMEOUT};

const BLOCK: usize = 4 << 20;

#[test]
#[ignore = "make conformance"]
fn other_clients_cause_no_silent_loss_under_hsync() {
    let fixture = Fixture::start(&["ozone.scm.block.size=4MB", "ozone.om.lease.soft.limit=1ms"]);
    the_writer_follows_renames_and_links(&fixture);
    a_mount_cannot_write_or_truncate(&fixture);
    a_removal_stops_the_writer(&fixture);
    the_first_hsync_decides_an_exclusive_create(&fixture);
    a_recovery_among_hsyncs_keeps_the_acknowledged_ones(&fixture);
    threads_share_a_stream_across_blocks(&fixture);
    a_quota_stops_the_writer_and_keeps_its_bytes(&fixture);
}

/// Syncs until that fails, and returns the stack trace.
fn await_fence(wal: &mut Journal) -> String {
    wait_for(TIMEOUT, || {
        wal.try_grow(10).err().ok_or("hsync succeeds".to_owned())
    })
    .trace
}

fn the_writer_follows_renames_and_links(fixture: &Fixture) {
    let (mut wal, dir) = (fixture.journal("live/wal"), &fixture.dir);
    assert!(
        fixture
            .ofs
            .rename("/s3v/logs/live", "/s3v/logs/moved")
            .unwrap()
    );
    fs::rename(dir.join("moved/wal"), dir.join("moved/old")).unwrap();
    fixture
        .ofs
        .write("/s3v/logs/live/wal", b"successor")
        .unwrap();
    let listed = fixture.open_files();
    assert!(
        listed
            .lines()
            .any(|line| line.contains("Yes") && line.contains("moved/old")),
        "{listed}"
    );
    wal.try_grow(BLOCK).unwrap();
    wal.grow();
    wal.assert_is(&fixture.read("moved/old"));
    fs::hard_link(dir.join("moved/old"), dir.join("link")).unwrap();
    fs::remove_file(dir.join("moved/old")).unwrap();
    wal.grow();
    fixture.run("admin compact /s3v/logs");
    wal.grow();
    wal.assert_is(&fixture.s3.call("GET", "/logs/link", b"").body);
    wal.grow();
    wal.stream.close().unwrap();
    wal.assert_is(&fixture.read("link"));
    assert_eq!(fixture.read("live/wal"), b"successor");
}

fn a_mount_cannot_write_or_truncate(fixture: &Fixture) {
    let (mut wal, path) = (fixture.journal("busy"), fixture.dir.join("busy"));
    // The mount would buffer changes in this directory.
    fixture.cluster.await_delegation(&fixture.dir);
    for opened in [
        File::create(&path),
        File::options().append(true).open(&path),
    ] {
        assert_eq!(opened.unwrap_err().kind(), ErrorKind::ResourceBusy);
    }
    assert_eq!(nix::unistd::truncate(&path, 1), Err(Errno::EBUSY));
    let rewrite = fixture.cluster.ozone(&[
        "sh",
        "key",
        "rewrite",
        "-t",
        "RATIS",
        "-r",
        "ONE",
        "/s3v/logs/busy",
    ]);
    assert!(
        String::from_utf8_lossy(&rewrite.stderr).contains("still writing"),
        "{rewrite:?}"
    );
    wal.grow();
    wal.assert_is(&fixture.read("busy"));
    wal.stream.close().unwrap();
    nix::unistd::truncate(&path, 1).unwrap();
}

fn a_removal_stops_the_writer(fixture: &Fixture) {
    let [mut unlinked, mut replaced, mut below, closed] =
        ["unlinked", "replaced", "tree/wal", "closed"].map(|name| fixture.journal(name));
    let mut orphan = File::open(fixture.dir.join("unlinked")).unwrap();
    fs::remove_file(fixture.dir.join("unlinked")).unwrap();
    assert_eq!(
        fixture.s3.call("PUT", "/logs/replaced", b"newer").status,
        200
    );
    for path in ["/s3v/logs/tree", "/s3v/logs/closed"] {
        assert!(fixture.ofs.delete(path, true).unwrap());
    }
    closed.stream.close().unwrap_err();
    for wal in [&mut unlinked, &mut replaced, &mut below] {
        await_fence(wal);
    }
    let mut kept = Vec::new();
    orphan.read_to_end(&mut kept).unwrap();
    assert!(kept.starts_with(&unlinked.synced));
    assert_eq!(fixture.read("replaced"), b"newer");
    for name in ["unlinked", "tree", "closed"] {
        assert!(!fixture.dir.join(name).exists(), "{name}");
    }
    wait_for(TIMEOUT, || {
        let listed = fixture.open_files();
        (!listed.contains("tree/wal") && !listed.contains("/closed"))
            .then_some(())
            .ok_or(listed)
    });
}

fn the_first_hsync_decides_an_exclusive_create(fixture: &Fixture) {
    let [mut first, mut second] = [(); 2].map(|()| Journal {
        stream: fixture.ofs.create("/s3v/logs/lock", false).unwrap(),
        synced: Vec::new(),
    });
    first.stream.hsync().unwrap();
    assert_eq!(fixture.read("lock"), b"");
    second.try_grow(10).unwrap_err();
    first.grow();
    first.grow();
    first.assert_is(&fixture.read("lock"));
    first.stream.close().unwrap();
}

fn a_recovery_among_hsyncs_keeps_the_acknowledged_ones(fixture: &Fixture) {
    for round in 0..5 {
        let name = format!("raced{round}");
        let (mut wal, synced) = (fixture.journal(&name), AtomicUsize::new(0));
        let reads = thread::scope(|scope| {
            scope.spawn(|| {
                while wal.synced.len() < BLOCK / 2 && wal.try_grow(700).is_ok() {
                    synced.store(wal.synced.len(), Ordering::SeqCst);
                }
            });
            let reads = [(); 3].map(|()| (synced.load(Ordering::SeqCst), fixture.read(&name)));
            assert_eq!(
                fixture
                    .ofs
                    .call("recoverLease", json!([format!("/s3v/logs/{name}")])),
                true
            );
            reads
        });
        let recovered = fixture.read(&name);
        assert!(recovered.starts_with(&wal.synced) && recovered.len() <= wal.synced.len() + 700);
        for (acknowledged, read) in reads {
            assert!(read.len() >= acknowledged && recovered.starts_with(&read));
        }
    }
}

fn threads_share_a_stream_across_blocks(fixture: &Fixture) {
    let stream = fixture.ofs.create("/s3v/logs/shared", true).unwrap();
    let (record, synced) = (content::bytes(1, BLOCK / 13), AtomicUsize::new(0));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..4 {
                    stream.write(&record).unwrap();
                    stream.hsync().unwrap();
                    let records = synced.fetch_add(1, Ordering::SeqCst) + 1;
                    let size = fixture.ofs.status("/s3v/logs/shared").unwrap()["len"].as_u64();
                    assert!(size >= Some((records * record.len()) as u64));
                }
            });
        }
    });
    assert!(fixture.read("shared") == record.repeat(16));
    stream.close().unwrap();
}

fn a_quota_stops_the_writer_and_keeps_its_bytes(fixture: &Fixture) {
    fixture.run("sh bucket create --space-quota 30KB /s3v/small");
    let mut wal = Journal::create(&fixture.ofs, "/s3v/small/wal");
    wal.try_grow(50_000).unwrap();
    let trace = await_fence(&mut wal);
    assert!(trace.contains("quota"), "{trace}");
    assert!(
        fixture
            .ofs
            .read("/s3v/small/wal")
            .unwrap()
            .starts_with(&wal.synced)
    );
}

#[test]
#[ignore = "make conformance"]
fn the_file_of_a_dead_writer_outlives_open_keys_and_closes_at_the_hard_limit() {
    let mut fixture = Fixture::start(&[]);
    let wal = fixture.journal("wal");
    fixture.ofs.create("/s3v/logs/unsynced", true).unwrap();
    fixture.ofs.jvm().kill9();
    fixture
        .cluster
        .set("ozone.om.open.key.cleanup.service.interval=1s");
    for (setting, gone) in [
        ("ozone.om.open.key.expire.threshold=1s", "/unsynced"),
        ("ozone.om.lease.hard.limit=1s", "/wal"),
    ] {
        assert!(fixture.open_files().contains(gone));
        fixture.cluster.kill9();
        fixture.cluster.set(setting);
        fixture.cluster.restart();
        wait_for(TIMEOUT, || {
            let listed = fixture.open_files();
            (!listed.contains(gone)).then_some(()).ok_or(listed)
        });
    }
    wal.assert_is(&fixture.read("wal"));
    File::options()
        .append(true)
        .open(fixture.dir.join("wal"))
        .unwrap();
}
