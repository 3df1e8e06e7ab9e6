//! The long tests of [`crate::object_store::abandoned`].

use std::fs;
use std::fs::File;
use std::os::unix::fs::MetadataExt;

use crate::object_store::abandoned::{await_drafts, crash, refusal};
use crate::object_store::drafts::append;
use crate::object_store::fixture::Fixture;

#[test]
fn an_edit_a_put_a_deletion_and_a_restore_set_a_draft_aside_for_its_recovery() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    fixture.put("deleted", b"");
    fixture.put("restored", b"");
    fixture
        .cluster
        .sh(&format!("snapshot create {bucket} first"));
    crash(&fixture, &["deleted", "put", "restored"], &["edited"]);
    await_drafts(&fixture, "deleted edited* put restored");
    let put = fixture.s3.call_with_headers(
        ("PUT", &fixture.path("put"), &[]),
        &[("if-none-match", "*")],
        b"put",
    );
    assert_eq!(put.status, 200, "{}", put.text);
    fixture.call("DELETE", "deleted", b"");
    await_drafts(&fixture, "deleted* edited* put* restored");
    assert_eq!(fs::read(fixture.root().join("edited")).unwrap(), b"old");
    assert!(refusal(&fixture, &format!("sh draft recover {bucket}/put")).contains("--to"));
    fixture.put("dir/file", b"");
    assert!(
        refusal(&fixture, &format!("sh draft recover {bucket}/put --to dir")).contains("directory")
    );
    for (options, warnings) in [
        ("deleted --dry-run", 0),
        ("./restored --dry-run", 1),
        ("", 1),
    ] {
        let line = format!("sh snapshot restore {bucket} first {options}");
        let output = fixture
            .cluster
            .ozone(&Vec::from_iter(line.split_whitespace()));
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{line}: {said}");
        assert_eq!(
            said.matches("abandoned draft of").count(),
            warnings,
            "{line}: {said}"
        );
    }
    assert_eq!(fs::read(fixture.root().join("restored")).unwrap(), b"");
    for (key, content) in [
        ("deleted", "new"),
        ("edited", "edit"),
        ("put", "new"),
        ("restored", "new"),
    ] {
        let to = format!("found/{key}");
        fixture
            .cluster
            .sh(&format!("draft recover {bucket}/{key} --to {to}"));
        assert_eq!(fixture.get(&to).unwrap(), content.as_bytes());
        let mode = append(&fixture.root().join(&to), "!")
            .metadata()
            .unwrap()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fixture.get(&to).unwrap(), format!("{content}!").as_bytes());
    }
    await_drafts(&fixture, "");
}

#[test]
fn drafts_take_quota_and_only_those_that_are_set_aside_expire() {
    let mut fixture = Fixture::start();
    fixture
        .cluster
        .sh("bucket setquota s3v/bucket --namespace-quota 3");
    crash(&fixture, &["grown"], &["a", "b"]);
    await_drafts(&fixture, "a* b* grown");
    assert!(ozone_tests::content::write_durably(&fixture.root().join("a"), b"again").is_err());
    fixture.call("DELETE", "b", b"");
    fixture.cluster.sh("draft delete s3v/bucket/b");
    assert!(File::create(fixture.root().join("more")).is_err());
    fixture.cluster.kill9();
    fixture.cluster.set("ozone.om.draft.expire.threshold=1s");
    fixture.cluster.restart();
    await_drafts(&fixture, "grown");
    File::create(fixture.root().join("more")).unwrap();
}

#[test]
fn a_grown_draft_stays_in_the_mounts_until_a_writer_or_its_owner_publishes_it() {
    let fixture = Fixture::start();
    let at = |key| fixture.root().join(key);
    fixture.put("log", b"old");
    crash(&fixture, &["log", "out", "rest"], &[]);
    await_drafts(&fixture, "log out rest");
    assert_eq!(fs::read(at("log")).unwrap(), b"oldnew");
    File::open(at("log")).unwrap().sync_all().unwrap();
    fs::rename(at("out"), at("out.1")).unwrap();
    assert_eq!(fixture.list(&[]), ["log"]);
    assert_eq!(fixture.get("log").unwrap(), b"old");
    let doctor = fixture.cluster.doctor();
    let found = doctor.finds(
        "abandoned_drafts",
        &["/s3v/bucket has 3 abandoned drafts", "log, out.1"],
    );
    assert!(doctor.follow(&found).contains("out.1"));

    drop(append(&at("log"), "er"));
    assert_eq!(fixture.get("log").unwrap(), b"oldnewer");
    fixture.cluster.sh("draft recover s3v/bucket/out.1");
    assert_eq!(fixture.get("out.1").unwrap(), b"new");
    await_drafts(&fixture, "rest");
    assert!(refusal(&fixture, "sh bucket delete s3v/bucket").contains("draft list"));
    fixture.cluster.sh("bucket delete -r -y s3v/bucket");
    doctor.clears("abandoned_drafts");
}
