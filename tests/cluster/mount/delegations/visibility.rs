//! Each kind of request sees the changes that a mount has buffered deep in the tree.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use nix::errno::Errno;
use ozone_tests::layout::link_count;
use ozone_tests::ozone_fs;
use ozone_tests::s3::S3;
use ozone_tests::shell::errno;

use super::{Team, ensure, fsync, names};

pub(crate) const CONTENT: &str = "buffered";

/// Calls `observe` with a directory `top`. The OM knows `top/mid/held` as empty. The holder has only that delegation,
/// and has buffered `sub/file` in it.
pub(crate) fn with_buffered(team: &Team, what: &str, observe: impl Fn(&str)) {
    println!("{what}");
    team.retry(|top| {
        let held = team.holder.join(top).join("mid/held");
        fs::create_dir_all(&held).unwrap();
        assert!(team.neighbour.join(top).join("mid").is_dir());
        team.hold(&held);
        fsync(&held);
        let (root, recalls) = (File::open(team.mount.path()).unwrap(), team.recalls());
        team.buffer(|| {
            fs::create_dir(held.join("sub")).unwrap();
            fs::write(held.join("sub/file"), CONTENT).unwrap();
        })?;
        observe(top);
        root.sync_all().expect("no change is refused");
        ensure(team.recalls() > recalls, "nothing was recalled")
    });
}

#[track_caller]
pub(crate) fn assert_has_file(mid: &Path) {
    assert_eq!(
        fs::read_to_string(mid.join("held/sub/file")).unwrap(),
        CONTENT
    );
}

#[test]
fn s3_requests_see_buffered_changes() {
    let team = Team::shared();
    let s3 = S3::of(&team.cluster, "root");
    let bucket = format!("/{}", team.name);
    let [copied, elsewhere] = ["copy", "elsewhere"].map(|key| format!("{bucket}/{key}"));
    let key = |top: &str| format!("{top}/mid/held/sub/file");
    let path = |top: &str| format!("{bucket}/{}", key(top));
    let list = |query: &[(&str, &str)]| s3.call_with_query("GET", (&bucket, query), b"").text;
    with_buffered(&team, "GET", |top| {
        assert_eq!(s3.call("GET", &path(top), b"").body, CONTENT.as_bytes())
    });
    with_buffered(&team, "HEAD", |top| {
        assert_eq!(
            s3.call("HEAD", &path(top), b"").header("content-length"),
            Some("8")
        )
    });
    with_buffered(&team, "recursive listing", |top| {
        assert!(list(&[]).contains(&key(top)))
    });
    with_buffered(&team, "listing of one level", |top| {
        assert!(
            list(&[("prefix", &format!("{top}/mid/held/")), ("delimiter", "/")])
                .contains("held/sub/")
        );
    });
    with_buffered(&team, "conditional PUT", |top| {
        let put = s3.call_with_headers(("PUT", &path(top), &[]), &[("if-none-match", "*")], b"");
        assert_eq!(put.status, 412);
    });
    with_buffered(&team, "PUT", |top| {
        assert_eq!(s3.call("PUT", &path(top), b"newer").status, 200);
        assert_eq!(fs::read(team.holder.join(key(top))).unwrap(), b"newer");
    });
    with_buffered(&team, "copy", |top| {
        let copy = s3.call_with_headers(
            ("PUT", &copied, &[]),
            &[("x-amz-copy-source", &path(top))],
            b"",
        );
        assert_eq!(copy.status, 200);
        assert_eq!(s3.call("GET", &copied, b"").body, CONTENT.as_bytes());
    });
    with_buffered(&team, "DELETE", |top| {
        assert_eq!(s3.call("DELETE", &path(top), b"").status, 204);
        assert!(!team.holder.join(key(top)).exists());
    });
    team.retry(|top| {
        team.hold(&team.holder.join(top));
        assert_eq!(s3.call("PUT", &elsewhere, b"").status, 200);
        let (recalls, keys) = (
            team.recalls(),
            b"<Delete><Object><Key>elsewhere</Key></Object></Delete>",
        );
        let deleted = s3.call_with_query("POST", (&bucket, &[("delete", "")]), keys);
        assert!(deleted.text.contains("<Deleted>"), "{}", deleted.text);
        let missing = s3.call_with_query("POST", ("/missing", &[("delete", "")]), keys);
        assert_eq!((missing.status, missing.code()), (404, "NoSuchBucket"));
        assert_eq!(s3.call("HEAD", &bucket, b"").status, 200);
        assert_eq!(s3.call("GET", "/", b"").status, 200);
        ensure(
            team.recalls() == recalls,
            "DeleteObjects, HeadBucket or ListBuckets has recalled another directory",
        )
    });
}

#[test]
fn commands_on_ancestors_see_buffered_changes() {
    let team = Team::shared();
    let bucket = &team.bucket;
    let run = |line: String| ozone_fs::ok(&team.cluster, &Vec::from_iter(line.split(' ')));
    with_buffered(&team, "du", |top| {
        assert_eq!(
            run(format!("-du -s /{bucket}/{top}"))
                .split_whitespace()
                .next(),
            Some("8")
        );
    });
    with_buffered(&team, "ls -R", |top| {
        assert!(run(format!("-ls -R /{bucket}/{top}")).contains("sub/file"))
    });
    with_buffered(&team, "mv", |top| {
        run(format!("-mv /{bucket}/{top}/mid /{bucket}/{top}/moved"));
        assert!(!team.holder.join(top).join("mid").exists());
        assert_has_file(&team.neighbour.join(top).join("moved"));
    });
    with_buffered(&team, "rm -r", |top| {
        let held = File::open(team.holder.join(top).join("mid/held")).unwrap();
        run(format!("-rm -r -skipTrash /{bucket}/{top}"));
        assert!(!team.holder.join(top).exists());
        // A create in the removed tree may fail, but must not be accepted and then refused.
        let _ = nix::sys::stat::mkdirat(&held, "after", nix::sys::stat::Mode::S_IRWXU);
    });
    with_buffered(&team, "snapshot", |top| {
        team.cluster.sh(&format!("snapshot create {bucket} {top}"));
        assert_has_file(&team.neighbour.join(format!(".snapshot/{top}/{top}/mid")));
    });
}

#[test]
fn calls_on_another_mount_see_buffered_changes() {
    let team = Team::shared();
    let at = |top: &str, path: &str| team.neighbour.join(top).join(path);
    with_buffered(&team, "read", |top| assert_has_file(&at(top, "mid")));
    with_buffered(&team, "attributes in a listing of the parent", |top| {
        assert_eq!(names(&at(top, "mid")), ["held"]);
        assert_eq!(
            fs::metadata(at(top, "mid/held")).unwrap().nlink(),
            link_count(3)
        );
    });
    with_buffered(&team, "rmdir by the holder of the parent", |top| {
        fs::create_dir(at(top, "mid/other")).unwrap();
        assert_eq!(errno(fs::remove_dir(at(top, "mid/held"))), Errno::ENOTEMPTY);
    });
    with_buffered(&team, "rename over the directory", |top| {
        fs::create_dir(at(top, "mid/other")).unwrap();
        assert_eq!(
            errno(fs::rename(at(top, "mid/other"), at(top, "mid/held"))),
            Errno::ENOTEMPTY
        );
    });
    with_buffered(&team, "rename of an ancestor", |top| {
        fs::rename(at(top, "mid"), at(top, "moved")).unwrap();
        assert!(!team.holder.join(top).join("mid").exists());
        assert_has_file(&at(top, "moved"));
    });
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode_and_links(found: std::io::Result<fs::Metadata>) -> (u32, u64) {
    found
        .map(|found| (found.mode() & 0o777, found.nlink()))
        .unwrap()
}

#[test]
fn a_file_shows_buffered_changes_through_other_links_and_old_descriptors() {
    let team = Team::shared();
    team.retry(|top| {
        let here = |path: &str| team.holder.join(top).join(path);
        let there = |path: &str| team.neighbour.join(top).join(path);
        let hold_both = || {
            team.hold(&here("a"));
            team.hold(&here("b"));
            fsync(&here("a"));
        };
        hold_both();
        assert!(there("").is_dir());
        team.buffer(|| {
            fs::write(here("a/file"), CONTENT).unwrap();
            fs::hard_link(here("a/file"), here("b/link")).unwrap();
            chmod(&here("a/file"), 0o601);
        })?;
        assert_eq!(mode_and_links(fs::metadata(there("b/link"))), (0o601, 2));
        // The holder has lost one of the two directories.
        chmod(&here("a/file"), 0o602);
        assert_eq!(mode_and_links(fs::metadata(there("b/link"))), (0o602, 2));

        // The OM does not learn of this descriptor, and the neighbour never looks into the other directory.
        let kept = File::options()
            .read(true)
            .custom_flags(nix::libc::O_PATH)
            .open(there("b/link"))
            .unwrap();
        fs::remove_file(there("b/link")).unwrap();
        assert_eq!(mode_and_links(kept.metadata()), (0o602, 1));
        hold_both();
        chmod(&here("a/file"), 0o603);
        assert_eq!(mode_and_links(kept.metadata()), (0o603, 1));

        fs::write(here("a/single"), CONTENT).unwrap();
        let kept = File::open(there("a/single")).unwrap();
        hold_both();
        fs::rename(here("a/single"), here("b/moved")).unwrap();
        chmod(&here("b/moved"), 0o604);
        assert_eq!(mode_and_links(kept.metadata()), (0o604, 1));
        hold_both();
        fs::remove_file(here("b/moved")).unwrap();
        assert_eq!(mode_and_links(kept.metadata()), (0o604, 0));
        assert_eq!(std::io::read_to_string(kept).unwrap(), CONTENT);
        Ok(())
    });
}

#[test]
fn a_read_that_recalls_a_change_of_its_file_sees_an_earlier_append() {
    let team = Team::shared();
    let changes: [fn(&Path); 3] = [
        |log| fs::rename(log, log.with_extension("1")).unwrap(),
        |log| fs::set_permissions(log, Permissions::from_mode(0o600)).unwrap(),
        |log| fs::remove_file(log).unwrap(),
    ];
    for change in changes {
        team.retry(|top| {
            let dir = team.holder.join(top);
            let log = dir.join("log");
            fs::create_dir(&dir).unwrap();
            fs::write(&log, "old").unwrap();
            let reader = File::open(team.neighbour.join(top).join("log")).unwrap();
            let mut writer = File::options().append(true).open(&log).unwrap();
            writer.write_all(b"new").unwrap();
            drop(writer);
            team.hold(&dir);
            fsync(&dir);
            team.buffer(|| change(&log))?;
            // A stall of the machine resets the reader's cache, which can shorten one read too.
            let length = reader.read_at(&mut [0; 9], 0).unwrap();
            ensure(length == 6, "the read stopped at the old end")
        });
    }
}
