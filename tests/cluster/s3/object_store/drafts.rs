//! Mounts share the files of an object store as they share any file, while S3 sees only whole objects.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use ozone_tests::content::bytes;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;

use super::fixture::{Fixture, walk};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) fn append(path: &Path, text: &str) -> File {
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .open(path)
        .unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

pub(super) fn enable_versions(fixture: &Fixture) {
    let body = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(
        fixture
            .s3
            .call_with_query("PUT", (&fixture.bucket_path(), &[("versioning", "")]), body)
            .status,
        200
    );
}

#[test]
fn a_sync_of_the_mount_publishes_open_files_and_a_crash_leaves_the_objects() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    fixture.put("emptied/key", b"");
    let second = fixture.cluster.mount_again();
    let (here, there) = (fixture.root(), fixture.root_in(&second));
    let mut log = append(&there.join("log"), "synced");
    File::open(second.path()).unwrap().sync_all().unwrap();
    assert_eq!(fixture.get("log").unwrap(), b"synced");

    log.write_all(b", kept").unwrap();
    let _new = append(&there.join("new"), "kept");
    fs::remove_file(there.join("emptied/key")).unwrap();
    assert_eq!(fs::read(here.join("log")).unwrap(), b"synced, kept");
    assert_eq!(walk(&here).len(), 3);
    assert_eq!(fixture.list(&[]), ["log"]);
    second.signal(Signal::SIGKILL);
    wait_for(TIMEOUT, || {
        let left = (
            fs::read_dir(&here).unwrap().count(),
            fs::metadata(here.join("log")).map(|it| it.len()).ok(),
        );
        (left == (2, Some(12)))
            .then_some(())
            .ok_or(format!("{left:?}"))
    });
    assert_eq!(fixture.get("log").unwrap(), b"synced");
    let info: serde_json::Value =
        serde_json::from_str(&fixture.cluster.sh(&format!("bucket info {bucket}"))).unwrap();
    assert_eq!(info["usedNamespace"], 2);
}

#[test]
fn saves_in_a_versioned_bucket_are_batched_and_leave_no_temporary_names() {
    let fixture = Fixture::shared();
    enable_versions(&fixture);
    let at = |name: &str| fixture.root().join(name);
    let requests = || fixture.cluster.om_requests("Rename");
    fixture.cluster.await_delegation(&fixture.root());
    let before = requests();
    for n in 0..100 {
        fs::write(at(&format!("file{n}.tmp")), "content").unwrap();
        fs::rename(at(&format!("file{n}.tmp")), at(&format!("file{n}"))).unwrap();
    }
    let listed = |prefix: &str, tag: &str| {
        let query = [("prefix", prefix), ("versions", "")];
        let page = fixture
            .s3
            .call_with_query("GET", (&fixture.bucket_path(), &query), b"");
        let values = page.text.split(tag).skip(1);
        HashSet::<String>::from_iter(values.map(|it| it.split('<').next().unwrap().to_owned()))
    };
    assert_eq!(listed("file", "<Key>").len(), 100);
    let sent = requests() - before;
    assert!(sent < 50, "{sent} renames were not batched");

    fs::create_dir(at("new")).unwrap();
    for _ in 0..20 {
        drop(append(&at("new/log"), "line"));
    }
    assert_eq!(listed("new/log", "<ETag>").len(), 20);
}

#[test]
fn an_object_keeps_its_version_id_and_its_etag_while_a_mount_edits_it() {
    let fixture = Fixture::shared();
    enable_versions(&fixture);
    let path = fixture.root().join("log");
    fixture.put("log", b"1");
    drop(append(&path, "2"));
    let identity = || {
        let head = fixture.call("HEAD", "log", b"");
        ["x-amz-version-id", "etag", "last-modified"]
            .map(|name| head.header(name).unwrap().to_owned())
    };
    let version = |id: &str| {
        fixture
            .s3
            .call_with_query("GET", (&fixture.path("log"), &[("versionId", id)]), b"")
            .body
    };
    let (old, mut file) = (identity(), append(&path, "3"));
    file.set_len(4).unwrap();
    assert_eq!(identity(), old);
    file.sync_all().unwrap();
    let edited = identity();
    assert!(edited[0] != old[0] && edited[1] != old[1]);

    // As after a rename over it, the descriptor is that of a file without a name.
    fixture.put("log", b"replaced");
    file.write_all(b"5").unwrap();
    file.sync_all().unwrap();
    assert_eq!(version(&old[0]), b"12");
    assert_eq!(version(&edited[0]), b"123\0");
    assert_eq!(fs::read(&path).unwrap(), b"replaced");
}

#[test]
fn a_link_is_a_copy_that_never_replaces_a_name() {
    let fixture = Fixture::shared();
    let at = |name: &str| fixture.root().join(name);
    let _open = append(&at("first"), "first");
    fs::write(at("second"), "second").unwrap();
    fs::hard_link(at("first"), at("manifest")).unwrap();
    assert_eq!(
        errno(fs::hard_link(at("second"), at("manifest"))),
        Errno::EEXIST
    );
    fs::remove_file(at("first")).unwrap();
    assert_eq!(fixture.get("manifest").unwrap(), b"first");
    assert_eq!(fs::read(at("manifest")).unwrap(), b"first");
}

#[test]
fn a_write_that_would_miss_a_linked_copy_is_refused() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    let (here, there) = (fixture.root(), fixture.root_in(&second));
    let write = |path: &Path| OpenOptions::new().append(true).open(path)?.write_all(b"+");
    let mut first = append(&here.join("a"), "text");
    for name in ["b", "c"] {
        fs::hard_link(here.join("a"), here.join(name)).unwrap();
    }
    assert_eq!(errno(first.write(b"+")), Errno::EPERM);
    first.sync_all().unwrap();
    fs::rename(here.join("c"), here.join("d")).unwrap();
    for path in ["a", "b", "d"]
        .into_iter()
        .flat_map(|it| [here.join(it), there.join(it)])
    {
        assert_eq!(errno(write(&path)), Errno::EPERM, "{path:?}");
        assert_eq!(errno(File::create(&path)), Errno::EPERM, "{path:?}");
        assert_eq!(fs::read(&path).unwrap(), b"text");
    }

    // The writes through a removed name would be lost.
    fs::remove_file(here.join("a")).unwrap();
    assert_eq!(errno(first.write(b"+")), Errno::EPERM);
    assert_eq!(errno(write(&here.join("b"))), Errno::EPERM);
    // A replaced name has no copy left.
    fixture.put("d", b"other");
    for path in [here.join("b"), there.join("b"), here.join("d")] {
        write(&path).unwrap();
    }
    assert_eq!(fixture.get("b").unwrap(), b"text++");

    fs::write(here.join("temporary"), "claim").unwrap();
    fs::hard_link(here.join("temporary"), here.join("claimed")).unwrap();
    fs::remove_file(here.join("temporary")).unwrap();
    write(&here.join("claimed")).unwrap();
    assert_eq!(fixture.get("claimed").unwrap(), b"claim+");
}

#[test]
fn a_second_read_needs_no_request_and_implied_directories_follow_their_bucket() {
    let fixture = Fixture::shared();
    for n in 0..20 {
        fixture.put(&format!("set/images/{n}"), &bytes(n, 20_000));
    }
    let second = fixture.cluster.mount_again();
    let roots = [fixture.root(), fixture.root_in(&second)];
    let requests = || {
        [
            "Lookup",
            "GetAttr",
            "ReadDir",
            "ListObjects",
            "Open",
            "GetExtents",
        ]
        .map(|it| fixture.cluster.om_requests(it))
    };
    for root in &roots {
        wait_for(TIMEOUT, || {
            let before = requests();
            run(
                root,
                "sh",
                &["-c", "ls -l set/images; cat set/images/* > /dev/null"],
            );
            (requests() == before)
                .then_some(())
                .ok_or(format!("{before:?}, then {:?}", requests()))
        });
    }
    fs::set_permissions(&roots[0], fs::Permissions::from_mode(0o710)).unwrap();
    for root in &roots {
        assert_eq!(
            fs::metadata(root.join("set/images")).unwrap().mode() & 0o777,
            0o710
        );
    }
}

#[test]
fn the_rename_of_a_file_that_another_mount_writes_never_leaves_its_target_without_an_object() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    fixture.put("good", b"old");
    let _open = append(&fixture.root_in(&second).join("next"), "new");
    fs::rename(fixture.root().join("next"), fixture.root().join("good")).unwrap();
    assert_eq!(fixture.get("good").unwrap(), b"new");
}

#[test]
fn fsync_publishes_the_writes_of_another_mount() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    let mut writer = append(&fixture.root_in(&second).join("log"), "line");
    let reader = File::open(fixture.root().join("log")).unwrap();
    reader.sync_all().unwrap();
    assert_eq!(fixture.get("log").unwrap(), b"line");
    writer.write_all(b"s").unwrap();
    reader.sync_all().unwrap();
    assert_eq!(fixture.get("log").unwrap(), b"lines");
}

#[test]
fn git_clones_a_repository_within_the_bucket() {
    let fixture = Fixture::shared();
    let script = "git init -q a; git -C a -c user.name=n -c user.email=n@example.org commit -q --allow-empty -m first; git clone -q a b; git -C b log --format=%s";
    assert_eq!(run(&fixture.root(), "sh", &["-ec", script]).trim(), "first");
}

#[test]
fn a_working_directory_is_stale_once_another_mount_gives_its_path_to_a_new_one() {
    let fixture = Fixture::shared();
    let second = fixture.cluster.mount_again();
    fixture.put("implied/file", b"");
    fixture.put("uploaded/file", b"");
    let script = r#"here=$PWD; mkdir made queued empty older; mkdir -p deep/er; touch older/new
        replaced() {
            cd $here/$1; ls
            (cd $0; eval "$2"; touch $1/new)
            rm new 2>&1 | grep Stale; touch more 2>&1 | grep Stale
            [ "$(ls $here/$1)" = new ]
            ls 2>&1 | grep Stale
        }
        replaced made 'mv made a; mkdir made'
        replaced implied 'mv implied b; mkdir implied'
        replaced deep/er 'mv deep c; mkdir -p deep/er'
        replaced queued 'rmdir queued; mkdir queued'
        replaced empty 'mv -T older empty'
        cd $here/uploaded; chmod 700 $0/uploaded; rm file"#;
    let there = fixture.root_in(&second);
    run(
        &fixture.root(),
        "env",
        &["LC_ALL=C", "bash", "-exc", script, there.to_str().unwrap()],
    );
}
