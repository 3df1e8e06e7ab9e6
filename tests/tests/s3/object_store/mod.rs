//! Object-store buckets: arbitrary S3 keys, and their mapping to the mount.

mod abandoned;
mod drafts;
mod edits;
mod fixture;
mod mount;
mod pid_namespace;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::content::bytes;
use ozone_tests::s3::{S3, endpoint};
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
fn writes_are_immediately_visible_in_every_interface() {
    let fixture = Fixture::start();
    let second = fixture.cluster.mount_again();
    let roots = [fixture.root(), second.path().join("s3v/bucket")];
    let by_shell = |key: &str| {
        let output = fixture
            .cluster
            .ozone(&["sh", "key", "cat", &format!("s3v/bucket/{key}")]);
        output.status.success().then_some(output.stdout)
    };
    let assert_all_see = |key: &str, wanted: Option<&[u8]>| {
        assert!(fixture.get(key).as_deref() == wanted, "S3: {key}");
        assert!(by_shell(key).as_deref() == wanted, "the shell: {key}");
        for root in &roots {
            let found = fs::read(root.join(key)).ok();
            assert!(found.as_deref() == wanted, "{}: {key}", root.display());
        }
    };
    for size in [0, 5, (16 << 10) + 1, 3 << 20] {
        let key = format!("dir/{size}");
        assert_all_see(&key, None);
        fixture.put(&key, &bytes(1, size));
        assert_all_see(&key, Some(&bytes(1, size)));
        fs::write(roots[0].join(&key), bytes(2, size)).unwrap();
        assert_all_see(&key, Some(&bytes(2, size)));
        let file = fixture.cluster.scratch().join("file");
        fs::write(&file, bytes(3, size)).unwrap();
        fixture
            .cluster
            .sh(&format!("key put s3v/bucket/{key} {}", file.display()));
        assert_all_see(&key, Some(&bytes(3, size)));
        fs::rename(roots[1].join(&key), roots[1].join("moved")).unwrap();
        assert_all_see(&key, None);
        assert_all_see("moved", Some(&bytes(3, size)));
        fs::remove_file(roots[0].join("moved")).unwrap();
        assert_all_see("moved", None);
    }
}

/// Writes to a file and leaves it open, in a separate process so that no other test's child inherits the descriptor.
const UNFINISHED: &str = "
import sys, time
file = open(sys.argv[1], 'wb', 0)
file.write(bytes(5 << 20))
print('written', flush=True)
time.sleep(600)
";

#[test]
fn keys_survive_kill_9() {
    let mut fixture = Fixture::start();
    let large = bytes(3, 5 << 20);
    fixture.put("a", b"a");
    fixture.put("a//b", b"b");
    fixture.put("large", &large);
    fs::create_dir(fixture.root().join("dir")).unwrap();
    ozone_tests::content::write_durably(&fixture.root().join("dir/file"), b"by the mount").unwrap();
    let mut writer = Command::new("python3")
        .args(["-c", UNFINISHED])
        .arg(fixture.root().join("unfinished"))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut written = String::new();
    let output = writer.stdout.take().unwrap();
    BufReader::new(output).read_line(&mut written).unwrap();
    assert_eq!(written.trim(), "written");
    fixture.cluster.kill9();
    writer.kill().unwrap();
    writer.wait().unwrap();
    fixture.cluster.restart();
    // The gateway's port may have changed.
    fixture.s3 = S3 {
        endpoint: endpoint(&fixture.cluster),
        ..fixture.s3
    };
    assert_eq!(fixture.get("a").as_deref(), Some(&b"a"[..]));
    assert_eq!(fixture.get("a//b").as_deref(), Some(&b"b"[..]));
    assert!(fixture.get("large") == Some(large));
    assert_eq!(
        fs::read(fixture.root().join("dir/file")).unwrap(),
        b"by the mount"
    );
    assert_eq!(
        fixture.list(&[("list-type", "2")]),
        ["a", "a//b", "dir/", "dir/file", "large"]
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
        ["a/", "dir/", "dir/file", "gone"].map(str::to_owned).into()
    );
    assert_eq!(
        fs::read(snapshot_dir.join("dir/file")).unwrap(),
        b"dir/file"
    );
    assert_eq!(fs::read(snapshot_dir.join("gone")).unwrap(), b"gone");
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
