//! Object-store buckets: arbitrary S3 keys, and their mapping to the mount.

pub(crate) mod abandoned;
pub(crate) mod drafts;
mod edits;
pub(crate) mod fixture;
mod mount;
mod pid_namespace;

use std::fs;
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::shell::errno;
use ozone_tests::wait::wait_for;

use fixture::{Fixture, walk};

/// Keys of every kind, in no order.
const KEYS: &[&str] = &[
    "a",
    "a/",
    "a/b",
    "a//b",
    "a/b/c",
    "/",
    "//",
    "/a",
    "a-",
    "a-b/x",
    "dir/../up",
    "./x",
    "x/.",
    "ü/日本",
    "d d/e+f=g?h#i%j",
    "z/",
];

#[test]
fn keys_are_not_normalised_as_paths() {
    let fixture = Fixture::shared();
    for key in KEYS {
        fixture.put(key, key.as_bytes());
    }
    for key in KEYS {
        assert_eq!(fixture.get(key).as_deref(), Some(key.as_bytes()), "{key:?}");
        let head = fixture.call("HEAD", key, b"");
        assert!(
            head.text
                .contains(&format!("content-length: {}\r", key.len()))
        );
    }
    let mut sorted: Vec<&str> = KEYS.to_vec();
    sorted.sort_unstable();
    assert_eq!(fixture.list(&[("list-type", "2")]), sorted);
    let query = [("list-type", "2"), ("prefix", "a"), ("delimiter", "/")];
    assert_eq!(fixture.list(&query), ["a", "a-", "a-b/", "a/"]);
    let query = [("list-type", "2"), ("prefix", "a/"), ("delimiter", "/")];
    assert_eq!(fixture.list(&query), ["a/", "a/b", "a//", "a/b/"]);
    for (index, key) in sorted.iter().enumerate() {
        let (next, rest) = (("max-keys", "2"), &sorted[index + 1..]);
        let page = &rest[..rest.len().min(2)];
        let second_version = [("list-type", "2"), ("start-after", key), next];
        assert_eq!(fixture.list(&second_version), page, "after {key:?}");
        assert_eq!(fixture.list(&[("marker", key), next]), page, "{key:?}");
    }
    let long = fixture.call("PUT", &"x".repeat(1025), b"");
    assert_eq!((long.status, long.code()), (400, "KeyTooLongError"));
    let reserved = fixture.call("PUT", ".snapshot/x", b"");
    assert_eq!(reserved.status, 400, "{}", reserved.text);
    for key in KEYS {
        assert_eq!(fixture.call("DELETE", key, b"").status, 204, "{key:?}");
    }
    assert!(fixture.list(&[("list-type", "2")]).is_empty());
    assert_eq!(
        fixture
            .s3
            .call("DELETE", &fixture.bucket_path(), b"")
            .status,
        204
    );
}

#[test]
fn an_object_store_snapshot_is_readable_and_immutable() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    let root = fixture.root();
    for key in ["a", "a//b", "dir/file", "gone"] {
        fixture.put(key, key.as_bytes());
    }
    fixture
        .cluster
        .sh(&format!("snapshot create {bucket} snap1"));
    fixture.put("dir/file", b"changed");
    fixture.call("DELETE", "gone", b"");
    fixture
        .cluster
        .sh(&format!("snapshot create {bucket} snap2"));
    let snapshot_dir = root.join(".snapshot/snap1");
    assert_eq!(
        walk(&root.join(".snapshot"))
            .into_iter()
            .filter(|path| path.matches('/').count() == 1 && path.ends_with('/'))
            .collect::<Vec<_>>(),
        ["snap1/", "snap2/"]
    );
    assert_eq!(
        walk(&snapshot_dir),
        ["a/", "a/␛/", "a/␛/b", "a␛file", "dir/", "dir/file", "gone"]
            .map(str::to_owned)
            .into()
    );
    assert_eq!(
        fs::read(snapshot_dir.join("dir/file")).unwrap(),
        b"dir/file"
    );
    for (path, key) in [("gone", "gone"), ("a␛file", "a"), ("a/␛/b", "a//b")] {
        assert_eq!(fs::read_to_string(snapshot_dir.join(path)).unwrap(), key);
    }
    assert_eq!(
        errno(fs::write(snapshot_dir.join("gone"), "")),
        Errno::EROFS
    );
    assert_eq!(
        errno(fs::remove_file(snapshot_dir.join("gone"))),
        Errno::EROFS
    );
    assert!(!walk(&root).iter().any(|path| path.starts_with(".snapshot")));
    let cat = |key: &str| {
        fixture
            .cluster
            .sh(&format!("key cat {bucket}/.snapshot/snap1/{key}"))
    };
    assert_eq!(cat("a//b"), "a//b");
    assert_eq!(cat("gone"), "gone");
    fixture
        .cluster
        .sh(&format!("snapshot diff {bucket} snap1 snap2"));
    let report = || {
        fixture
            .cluster
            .sh(&format!("snapshot diff {bucket} snap1 snap2 -r"))
    };
    let report = wait_for(Duration::from_secs(120), || {
        let text = report();
        match text.contains("./gone") {
            true => Ok(text),
            false => Err(text),
        }
    });
    assert!(
        report.contains("-\t./gone") && report.contains("./dir/file"),
        "{report}"
    );
    assert!(!report.contains("./a"), "{report}");
}

#[test]
fn ozone_sh_supports_the_layout_and_ozone_fs_rejects_it() {
    let fixture = Fixture::shared();
    let bucket = &fixture.address;
    let info = fixture.cluster.sh(&format!("bucket info {bucket}"));
    assert!(
        info.contains(r#""bucketLayout" : "OBJECT_STORE""#),
        "{info}"
    );
    fixture.put("a//b", b"x");
    let list = fixture.cluster.sh(&format!("key list {bucket}"));
    assert!(list.contains(r#""name" : "a//b""#), "{list}");
    fixture.cluster.sh(&format!("key rename {bucket} a//b c"));
    assert_eq!(fixture.get("c").as_deref(), Some(&b"x"[..]));
    let output = fixture.cluster.ozone(&["fs", "-ls", &format!("/{bucket}")]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("OBJECT_STORE"),
        "{stderr}"
    );
    let legacy = fixture.cluster.unique("legacy");
    fixture
        .cluster
        .sh(&format!("bucket create -l LEGACY s3v/{legacy}"));
    assert!(
        fixture
            .cluster
            .sh(&format!("bucket info s3v/{legacy}"))
            .contains("LEGACY")
    );
    for key in ["a/", "a/b", "a"] {
        fixture.put(key, b"");
    }
    fixture.cluster.sh(&format!("bucket delete -r -y {bucket}"));
    assert_eq!(
        fixture.s3.call("HEAD", &fixture.bucket_path(), b"").status,
        404
    );
}
