//! The long tests of [`crate::object_store`].

mod abandoned;
mod drafts;
mod edits;
mod mount;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use ozone_tests::content::bytes;
use ozone_tests::s3::{S3, endpoint};

use crate::object_store::fixture::Fixture;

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
