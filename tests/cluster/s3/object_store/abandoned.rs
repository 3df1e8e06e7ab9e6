//! The drafts of a mount that has died.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use nix::sys::signal::Signal;
use ozone_tests::wait::wait_for;
use serde_json::Value;

use super::drafts::{TIMEOUT, append, enable_versions};
use super::fixture::Fixture;

/// Kills a mount that has appended "new" to the files `grown`, and has replaced the objects `edited` by "edit".
pub(crate) fn crash(fixture: &Fixture, grown: &[&str], edited: &[&str]) {
    edited.iter().for_each(|key| fixture.put(key, b"old"));
    crash_in_existing(fixture, grown, edited);
}

fn crash_in_existing(fixture: &Fixture, grown: &[&str], edited: &[&str]) {
    let second = fixture.cluster.mount_again();
    let at = |key| fixture.root_in(&second).join(key);
    let mut files = Vec::from_iter(grown.iter().map(|key| append(&at(*key), "new")));
    for key in edited {
        let mut file = File::create(at(*key)).unwrap();
        file.write_all(b"edit").unwrap();
        files.push(file);
    }
    for key in grown.iter().chain(edited) {
        // This commits the writes.
        assert_ne!(fs::metadata(fixture.root().join(key)).unwrap().len(), 0);
    }
    second.signal(Signal::SIGKILL);
    wait_for(TIMEOUT, || {
        fs::read_dir(second.path().join("s3v"))
            .err()
            .ok_or("the mount lives".to_owned())
    });
}

/// Waits for this listing, in which a star follows the drafts that are set aside.
pub(crate) fn await_drafts(fixture: &Fixture, expected: &str) {
    let bucket = &fixture.address;
    wait_for(TIMEOUT, || {
        let all: Vec<Value> =
            serde_json::from_str(&fixture.cluster.sh(&format!("draft list {bucket}"))).unwrap();
        let show = |it: &Value| {
            it["name"].as_str().unwrap().to_owned() + if it["setAside"] == true { "*" } else { "" }
        };
        let found = Vec::from_iter(all.iter().map(show)).join(" ");
        (found == expected).then_some(()).ok_or(found)
    });
}

pub(crate) fn refusal(fixture: &Fixture, line: &str) -> String {
    let output = fixture.cluster.ozone(&Vec::from_iter(line.split(' ')));
    assert!(!output.status.success(), "{line}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn an_open_file_that_a_put_replaces_is_kept_only_if_its_mount_dies() {
    replace_open_files(|fixture, key| fixture.put(key, b"put"));
}

#[test]
fn an_open_file_that_a_rename_replaces_is_kept_only_if_its_mount_dies() {
    replace_open_files(|fixture, key| {
        fixture.put("next", b"put");
        fs::rename(fixture.root().join("next"), fixture.root().join(key)).unwrap();
    });
}

fn replace_open_files(replace: fn(&Fixture, &str)) {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    let second = fixture.cluster.mount_again();
    let [closed, _open] = ["closed", "open"].map(|key| {
        let file = append(&fixture.root_in(&second).join(key), "new");
        assert_eq!(fs::read(fixture.root().join(key)).unwrap(), b"new");
        replace(&fixture, key);
        file
    });
    drop(closed);
    await_drafts(&fixture, "open*");
    second.signal(Signal::SIGKILL);
    wait_for(TIMEOUT, || {
        let list = String::from_utf8(fixture.cluster.ozone(&["client", "list"]).stdout).unwrap();
        (!list.contains(second.path().to_str().unwrap()))
            .then_some(())
            .ok_or(list)
    });
    fixture
        .cluster
        .sh(&format!("draft recover {bucket}/open --to found"));
    assert_eq!(fixture.get("found").unwrap(), b"new");
}

#[test]
fn a_deletion_in_a_gdpr_bucket_erases_the_drafts_of_its_key() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    fixture.cluster.sh(&format!("bucket delete {bucket}"));
    fixture
        .cluster
        .sh(&format!("bucket create -g --layout obs {bucket}"));
    fixture.put("a", b"old");
    crash(&fixture, &["a", "b"], &["c", "d", "e"]);
    await_drafts(&fixture, "a b c* d* e*");
    fixture.cluster.sh(&format!("key rename {bucket} c moved"));
    for key in ["a", "b", "moved"] {
        assert_eq!(fixture.call("DELETE", key, b"").status, 204);
    }
    fs::remove_file(fixture.root().join("d")).unwrap();
    // A replacement is no deletion.
    fixture.put("next", b"next");
    fs::rename(fixture.root().join("next"), fixture.root().join("e")).unwrap();
    await_drafts(&fixture, "e*");
    assert_eq!(fs::read_dir(fixture.root()).unwrap().count(), 1);
}

#[test]
fn no_call_of_a_reader_publishes_an_abandoned_edit() {
    let fixture = Fixture::shared();
    let at = |key| fixture.root().join(key);
    fixture.put("dir/table", b"old");
    let reader = File::open(at("dir/table")).unwrap();
    crash_in_existing(&fixture, &[], &["dir/table"]);
    await_drafts(&fixture, "dir/table");
    reader.sync_all().unwrap();
    reader
        .set_permissions(fs::Permissions::from_mode(0o600))
        .unwrap();
    fs::hard_link(at("dir/table"), at("dir/link")).unwrap();
    fs::rename(at("dir/table"), at("dir/moved")).unwrap();
    fs::rename(at("dir"), at("new")).unwrap();
    assert_eq!(fixture.list(&[]), ["new/moved"]);
    assert_eq!(fixture.get("new/moved").unwrap(), b"old");
    drop(reader);
    await_drafts(&fixture, "new/link new/moved*");
    fs::remove_file(at("new/moved")).unwrap();
    drop(append(&at("new/link"), "ed"));
    assert_eq!(fixture.get("new/link").unwrap(), b"edited");
}

#[test]
fn s3_keeps_the_object_over_which_an_abandoned_file_is_renamed() {
    let fixture = Fixture::shared();
    let at = |key| fixture.root().join(key);
    crash(&fixture, &["a", "b", "c", "d"], &[]);
    await_drafts(&fixture, "a b c d");
    for (sources, target) in [(["a", "b"], "plain"), (["c", "d"], "versioned")] {
        let old = ozone_tests::content::bytes(1, 300_000);
        fixture.put(target, &old);
        let mut replaced = append(&at(target), "");
        for source in sources {
            fs::rename(at(source), at(target)).unwrap();
            replaced.write_all(b"unlinked").unwrap();
            replaced.sync_all().unwrap();
            assert!(fixture.get(target).unwrap() == old);
            assert_eq!(fs::read(at(target)).unwrap(), b"new");
        }
        drop(append(&at(target), "er"));
        assert_eq!(fixture.get(target).unwrap(), b"newer");
        enable_versions(&fixture);
    }
    await_drafts(&fixture, "plain* versioned*");
}

#[test]
fn undelete_keeps_a_removed_draft_and_one_that_an_abandoned_file_replaces() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    let at = |key| fixture.root().join(key);
    fixture
        .cluster
        .sh(&format!("bucket update {bucket} --undelete 1d"));
    fixture.put("log", b"old");
    crash(&fixture, &["log", "source"], &[]);
    await_drafts(&fixture, "log source");
    fs::remove_file(at("log")).unwrap();
    fixture
        .cluster
        .succeed(&["undelete", &format!("/{bucket}/log")]);
    assert_eq!(fixture.get("log").unwrap(), b"oldnew");

    let writer = append(&at("log"), "er");
    let other = fixture.cluster.mount_again();
    let shown = fs::read(fixture.root_in(&other).join("log"));
    assert_eq!(shown.unwrap(), b"oldnewer");
    fs::rename(at("source"), at("log")).unwrap();
    drop(writer);
    assert_eq!(fixture.get("log").unwrap(), b"oldnew");
    assert_eq!(fs::read(at("log")).unwrap(), b"new");
    drop(append(&at("log"), "er"));
    await_drafts(&fixture, "log*");
    fixture
        .cluster
        .sh(&format!("draft recover {bucket}/log --to log.1"));
    assert_eq!(fixture.get("log.1").unwrap(), b"oldnewer");
    fixture
        .cluster
        .succeed(&["admin", "fsck", "--deep", &format!("/{bucket}")]);
}

#[test]
fn a_recursive_deletion_of_the_bucket_removes_files_that_are_being_written() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    fixture.put("a/b/old", b"old");
    let _open = ["new", "a/b/new", "a/b/old"].map(|key| append(&fixture.root().join(key), "new"));
    fixture.cluster.sh(&format!("bucket delete -r -y {bucket}"));
    assert!(!fixture.root().exists());
}
