//! The long tests of [`crate::object_store::drafts`].

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::thread;

use nix::errno::Errno;
use ozone_tests::cluster::binary;
use ozone_tests::content::bytes;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;

use crate::object_store::drafts::{TIMEOUT, append};
use crate::object_store::fixture::{Fixture, walk};

#[test]
fn two_mounts_share_appends_saves_locks_and_exclusive_names() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    let roots = [fixture.root(), fixture.root_in(&second)];
    let saved = bytes(1, 100_000);
    thread::scope(|scope| {
        for root in &roots {
            scope.spawn(|| {
                for _ in 0..30 {
                    nix::unistd::close(append(&root.join("log"), "line\n")).unwrap();
                    fs::write(root.join("checkpoint"), &saved).unwrap();
                }
            });
        }
    });
    assert_eq!(fixture.get("log").unwrap(), "line\n".repeat(60).as_bytes());
    assert!(fixture.get("checkpoint") == Some(saved));

    let mut held = File::create_new(roots[0].join("lock")).unwrap();
    held.lock().unwrap();
    assert_eq!(
        errno(File::create_new(roots[1].join("lock"))),
        Errno::EEXIST
    );
    let claim = fixture.s3.call_with_headers(
        ("PUT", &fixture.path("lock"), &[]),
        &[("if-none-match", "*")],
        b"",
    );
    assert_eq!(claim.status, 409, "{}", claim.text);
    for _ in 0..3 {
        assert!(
            File::open(roots[1].join("lock"))
                .unwrap()
                .try_lock()
                .is_err()
        );
        held.write_all(b"pid").unwrap();
        held.sync_all().unwrap();
    }
}

#[test]
fn a_download_outlasts_the_save_of_its_object_in_a_mount() {
    let fixture = Fixture::shared();
    // The hole puts the end beyond the first page of the extent map.
    run(
        &fixture.root(),
        "sh",
        &["-c", "truncate -s 1100M big; printf end >> big"],
    );
    let releases = || fixture.cluster.om_requests("Release");
    let opens = fixture.cluster.om_requests("Open");
    let mut download = Command::new(binary())
        .args([
            "--set",
            &format!("ozone.om.address={}", fixture.cluster.om_address()),
            "sh",
            "key",
            "cat",
            &format!("{}/big", fixture.address),
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let before = releases();
    wait_for(TIMEOUT, || {
        (fixture.cluster.om_requests("Open") > opens && releases() > before)
            .then_some(())
            .ok_or("the key is not open".to_owned())
    });
    fs::write(fixture.root().join("big"), "new").unwrap();
    assert_eq!(fixture.get("big").unwrap(), b"new");
    let mut content = download.stdout.take().unwrap();
    std::io::copy(&mut content.by_ref().take(1100 << 20), &mut std::io::sink()).unwrap();
    assert_eq!(std::io::read_to_string(content).unwrap(), "end");
    assert!(download.wait().unwrap().success());
}

#[test]
fn the_rename_of_a_directory_does_not_bring_back_a_target_that_another_mount_has_moved() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    for round in 0..30 {
        let [here, there] =
            [fixture.root(), fixture.root_in(&second)].map(|it| it.join(round.to_string()));
        fs::create_dir_all(here.join("target")).unwrap();
        fs::create_dir(here.join("source")).unwrap();
        assert!(there.join("target").exists());
        thread::scope(|scope| {
            scope.spawn(|| fs::rename(there.join("target"), there.join("moved")).unwrap());
            scope.spawn(|| fs::rename(here.join("source"), here.join("target/source")).is_ok());
        });
        assert!(!here.join("target").exists(), "{:?}", walk(&here));
    }
}

#[test]
fn the_first_read_after_a_crash_finds_the_published_object() {
    let mut fixture = Fixture::start();
    let log = fixture.root().join("log");
    for _ in 0..3 {
        ozone_tests::content::write_durably(&log, b"old").unwrap();
        let file = append(&log, "");
        file.set_len(1).unwrap();
        // Sends the queued changes, and publishes nothing.
        File::open(fixture.root()).unwrap().sync_all().unwrap();
        fixture.cluster.kill9();
        drop(file);
        fixture.cluster.restart();
        assert_eq!(fs::read(&log).unwrap(), b"old");
    }
}
