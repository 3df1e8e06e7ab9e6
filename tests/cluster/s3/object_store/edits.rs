//! Edits, directory renames and cached names in object-store buckets.

use std::fs::{self, File};
use std::io::{Write, read_to_string};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;

use super::fixture::Fixture;

#[test]
fn open_files_follow_the_rename_of_their_directory() {
    let fixture = Fixture::shared();
    let at = |name: &str| fixture.root().join(name);
    for key in ["tmp/deep/old", "tmp-sibling", "full/key"] {
        fixture.put(key, b"old");
    }
    fs::create_dir(at("done")).unwrap();
    let reader = File::open(at("tmp/deep/old")).unwrap();
    let mut writer = File::create(at("tmp/deep/new")).unwrap();
    writer.write_all(b"new").unwrap();
    assert_eq!(errno(fs::rename(at("tmp"), at("full"))), Errno::ENOTEMPTY);
    let script = "import os; os.rename('../../tmp', '../../done'); os.mkdir('../../tmp'); print(open('new').read())";
    assert_eq!(run(&at("tmp/deep"), "python3", &["-c", script]), "new\n");
    assert_eq!(read_to_string(reader).unwrap(), "old");
    assert_eq!(fixture.get("done/deep/new"), None);
    fs::rename(at("done/deep/new"), at("done/last")).unwrap();
    writer.write_all(b"er").unwrap();
    drop(writer);
    assert_eq!(fixture.get("done/last").unwrap(), b"newer");
    assert_eq!(
        fixture.list(&[]),
        [
            "done/",
            "done/deep/old",
            "done/last",
            "full/key",
            "tmp-sibling",
            "tmp/"
        ]
    );
}

#[test]
fn names_are_cached_until_another_client_changes_them() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    let stat = |name: &str| fs::metadata(fixture.root_in(&second).join(name)).ok();
    let sizes = || ["a", "a/b/file"].map(|name| stat(name).map(|it| it.len()));
    let requests =
        || ["ListObjects", "Lookup", "GetAttr"].map(|op| fixture.cluster.om_requests(op));
    let expect = |expected| {
        wait_for(Duration::from_secs(60), || {
            let before = requests();
            assert_eq!(sizes(), expected);
            (requests() == before)
                .then_some(())
                .ok_or("the names are not cached".to_owned())
        });
    };
    expect([None, None]);
    fixture.put("a/b/file", b"1");
    expect([Some(0), Some(1)]);
    fs::set_permissions(
        fixture.root().join("a/b/file"),
        fs::Permissions::from_mode(0o777),
    )
    .unwrap();
    assert_eq!(stat("a/b/file").unwrap().mode() & 0o777, 0o777);
    second.signal(Signal::SIGSTOP);
    fixture.put("a/b/file", b"22");
    second.signal(Signal::SIGCONT);
    expect([Some(0), Some(2)]);
    fs::rename(fixture.root().join("a/b"), fixture.root().join("a/c")).unwrap();
    expect([Some(0), None]);
    assert_eq!(fixture.call("DELETE", "a/c/file", b"").status, 204);
    expect([None, None]);
}

#[test]
fn each_save_makes_one_version_and_leaves_locked_ones_intact() {
    let fixture = Fixture::shared();
    fixture.put("early", b"1");
    fixture.put("in/early", b"1");
    let configure = |setting, body: &str| {
        let response = fixture.s3.call_with_query(
            "PUT",
            (&fixture.bucket_path(), &[(setting, "")]),
            body.as_bytes(),
        );
        assert_eq!(response.status, 200, "{}", response.text);
    };
    configure(
        "versioning",
        "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    );
    configure(
        "object-lock",
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
         <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
    );
    let script =
        "mkdir d; echo a > d/f; /bin/echo bb > d/f; echo c >> d/f; cp -p d/f copy; cp -a d tree; touch empty
                  exec 3> scratch; rm scratch; mv d e; rm e/f
                  exec 4>> draft; mv draft moved; echo a >> moved; echo b >&4
                  exec 5>> early; mv early late; echo a >> late; echo b >&5
                  exec 6>> in/early; mv in out; echo a >> out/early; echo b >&6";
    run(&fixture.root(), "bash", &["-ec", script]);
    for (key, sizes, markers) in [
        ("d/f", "5 3 2", 1),
        ("e/f", "5", 1),
        ("copy", "5", 0),
        ("empty", "0", 0),
        ("scratch", "", 0),
        ("moved", "4 2 0", 0),
        ("late", "5 3 1", 0),
        ("out/early", "5 3 1", 0),
    ] {
        let query = [("prefix", key), ("versions", "")];
        let text = fixture
            .s3
            .call_with_query("GET", (&fixture.bucket_path(), &query), b"")
            .text;
        let found: Vec<_> = text
            .split("<Size>")
            .skip(1)
            .filter_map(|rest| rest.split('<').next())
            .collect();
        assert_eq!(
            (&*found.join(" "), text.matches("<DeleteMarker>").count()),
            (sizes, markers),
            "{key}"
        );
    }
    let (old, new) = (fixture.root().join("e"), fixture.root().join("g"));
    let dir = File::open(&old).unwrap();
    fs::rename(old, &new).unwrap();
    dir.set_permissions(fs::Permissions::from_mode(0o700))
        .unwrap();
    assert_eq!(fs::metadata(new).unwrap().mode() & 0o777, 0o700);
    let locked = File::open(fixture.root().join("copy")).unwrap();
    assert_eq!(
        errno(locked.set_modified(std::time::UNIX_EPOCH)),
        Errno::EPERM
    );
}
