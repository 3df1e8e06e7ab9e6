//! Object-store buckets through the mount.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use ozone_tests::content::bytes;
use ozone_tests::shell::{errno, run};
use ozone_tests::wait::wait_for;

use super::KEYS;
use super::fixture::{Fixture, walk};

#[test]
fn the_mount_shows_all_keys_and_escapes_those_that_are_no_paths() {
    let fixture = Fixture::shared();
    let long = format!("long/{}", "x".repeat(256));
    for key in KEYS.iter().chain(&[&long, "n␛file", "100%"]) {
        fixture.put(key, key.as_bytes());
    }
    let root = fixture.root();
    let files = [
        ("100%", "100%"),
        ("a␛file", "a"),
        ("a/␛file", "a/"),
        ("z/␛file", "z/"),
        ("␛/␛file", "/"),
        ("␛/␛/␛file", "//"),
        ("a/b␛file", "a/b"),
        ("a/␛/b", "a//b"),
        ("a/b/c", "a/b/c"),
        ("␛/a", "/a"),
        ("a-", "a-"),
        ("a-b/x", "a-b/x"),
        ("dir/..␛/up", "dir/../up"),
        (".␛/x", "./x"),
        ("x/.␛", "x/."),
        ("ü/日本", "ü/日本"),
        ("d d/e+f=g?h#i%j", "d d/e+f=g?h#i%j"),
        ("n␛file␛", "n␛file"),
        (&long, &long),
    ];
    let (directories, shown): (BTreeSet<_>, BTreeSet<_>) =
        walk(&root).into_iter().partition(|it| it.ends_with('/'));
    assert_eq!(shown, files.map(|it| it.0.to_owned()).into());
    assert!(directories.contains("z/") && directories.contains("␛/␛/"));
    for (path, key) in files {
        assert_eq!(fs::read_to_string(root.join(path)).unwrap(), key);
    }
    assert_eq!(errno(fs::metadata(root.join("nothing"))), Errno::ENOENT);
    let second = fixture.cluster.mount_again();
    let ino = |root: &Path| fs::metadata(root.join("a/b")).unwrap().ino();
    assert_eq!(ino(&root), ino(&fixture.root_in(&second)));
}

#[test]
fn an_escaped_name_follows_its_key_and_can_be_renamed_and_removed() {
    let fixture = Fixture::shared();
    let (root, keys) = (
        fixture.root(),
        ["d//a", "d/..", "d/r", "d/r/1", "d/s", "d/s/1"],
    );
    for key in ["d/r/1", "d/s/1"] {
        fixture.put(key, b"old");
    }
    let exist = || ["d/␛", "d/..␛", "d/r␛file"].map(|it| root.join(it).exists());
    assert_eq!(exist(), [false; 3]);
    for key in keys {
        fixture.put(key, key.as_bytes());
    }
    // Without a lease, the kernel keeps the absence of a name for a moment.
    wait_for(Duration::from_secs(30), || {
        (exist() == [true; 3])
            .then_some(())
            .ok_or_else(|| "a name is absent".to_owned())
    });

    fs::write(root.join("d/r␛file"), "new").unwrap();
    assert_eq!(fixture.get("d/r").unwrap(), b"new");
    assert_eq!(errno(fs::write(root.join("d/t␛file"), "")), Errno::EINVAL);
    assert_eq!(
        errno(fs::metadata(root.join("x".repeat(256)))),
        Errno::ENAMETOOLONG
    );
    fs::rename(root.join("d/s␛file"), root.join("d/t")).unwrap();
    fs::rename(root.join("d/␛"), root.join("d/e")).unwrap();
    assert_eq!(
        fixture.list(&[]),
        ["d/..", "d/e/a", "d/r", "d/r/1", "d/s/1", "d/t"]
    );

    fixture.put("d///b", b"");
    fixture.put(&format!("d/{}", "x".repeat(256)), b"");
    wait_for(Duration::from_secs(30), || {
        fs::metadata(root.join("d/␛/␛/b")).map_err(|it| it.to_string())
    });
    run(&root, "rm", &["-r", "d"]);
    assert_eq!(fixture.list(&[]), [""; 0]);
}

#[test]
fn the_content_of_a_key_that_ends_with_a_slash_is_copied_and_removed_with_its_directory() {
    let fixture = Fixture::shared();
    let (root, copy) = (fixture.root(), tempfile::tempdir().unwrap());
    for dir in ["d", "d/e"] {
        fs::create_dir(root.join(dir)).unwrap();
    }
    fs::write(root.join("d/file"), "file").unwrap();
    assert_eq!(walk(&root).len(), 3);
    for key in ["d/", "d/e/"] {
        fixture.put(key, key.as_bytes());
    }
    run(&root, "cp", &["-r", "d", copy.path().to_str().unwrap()]);
    for (path, key) in [("d/␛file", "d/"), ("d/e/␛file", "d/e/")] {
        assert_eq!(fs::read_to_string(copy.path().join(path)).unwrap(), key);
    }

    let content = root.join("d/e/␛file");
    assert_eq!(errno(fs::write(&content, "new")), Errno::EPERM);
    assert_eq!(errno(fs::remove_dir(root.join("d/e"))), Errno::ENOTEMPTY);
    fs::create_dir(root.join("d/new")).unwrap();
    let replaced = fs::rename(root.join("d/new"), root.join("d/e"));
    assert_eq!(errno(replaced), Errno::ENOTEMPTY);
    assert_eq!(errno(fs::write(root.join("␛file"), "")), Errno::EINVAL);
    fs::set_permissions(root.join("d/e"), fs::Permissions::from_mode(0o700)).unwrap();
    let open = File::open(&content).unwrap();
    run(&root, "mv", &["d/e/␛file", "moved"]);
    assert_eq!(fixture.get("moved").unwrap(), b"d/e/");
    assert_eq!(std::io::read_to_string(open).unwrap(), "d/e/");
    assert_eq!(fixture.get("d/e/").unwrap(), b"");
    assert_eq!(
        fs::metadata(root.join("d/e")).unwrap().mode() & 0o777,
        0o700
    );
    assert_eq!(fs::read_dir(root.join("d/e")).unwrap().count(), 0);
    run(&root, "rm", &["-r", "d"]);
    assert_eq!(fixture.list(&[]), ["moved"]);
}

#[test]
fn a_listing_continues_after_an_escaped_name() {
    let fixture = Fixture::shared();
    let root = fixture.root();
    // A page with escaped names ends after the 256 names of the OM's first scan, which is among the pairs.
    for n in 0..251 {
        fs::write(root.join(format!("{n:03}")), "").unwrap();
    }
    for key in (0..8).flat_map(|n| [format!("p{n}"), format!("p{n}/x")]) {
        fixture.put(&key, b"");
    }
    assert_eq!(fs::read_dir(&root).unwrap().count(), 251 + 16);
    assert_eq!(walk(&root).len(), 251 + 24);
}

#[test]
fn a_file_is_published_at_close_and_not_before() {
    let fixture = Fixture::shared();
    let root = fixture.root();
    for size in [0, 5, (16 << 10) + 1, 5 << 20] {
        let (old, new) = (bytes(1, size), bytes(2, size));
        fs::write(root.join("file"), &old).unwrap();
        assert!(fixture.get("file") == Some(old.clone()), "{size} bytes");
        let mut file = File::create(root.join("file")).unwrap();
        file.write_all(&new).unwrap();
        assert!(fixture.get("file") == Some(old), "half of {size} bytes");
        drop(file);
        assert!(fixture.get("file") == Some(new.clone()), "{size} bytes");
        assert!(fs::read(root.join("file")).unwrap() == new);
    }
    let file = File::create_new(root.join("new")).unwrap();
    assert_eq!(fixture.get("new"), None);
    assert_eq!(fs::metadata(root.join("new")).unwrap().len(), 0);
    file.sync_all().unwrap();
    assert_eq!(fixture.get("new"), Some(Vec::new()));
    assert_eq!(errno(File::create_new(root.join("new"))), Errno::EEXIST);
    // The ETag is the content's MD5, as S3 clients expect.
    fs::write(root.join("hello"), "hello").unwrap();
    let head = fixture.call("HEAD", "hello", b"").text;
    assert!(head.contains("5d41402abc4b2a76b9719d911017c592"), "{head}");
}

#[test]
fn a_child_that_closes_an_inherited_descriptor_publishes_nothing() {
    let fixture = Fixture::shared();
    fixture.put("replaced", b"old");
    for key in ["new", "replaced"] {
        let before = fixture.get(key);
        let mut file = File::create(fixture.root().join(key)).unwrap();
        file.write_all(b"first half").unwrap();
        // The child closes `file` at exec and its output at exit. `command` keeps the parent's duplicate open.
        let mut command = Command::new("true");
        command.stdout(file.try_clone().unwrap());
        assert!(command.status().unwrap().success());
        assert_eq!(fixture.get(key), before, "{key}");
        file.write_all(b", second half").unwrap();
        drop(file);
        assert_eq!(fixture.get(key).unwrap(), b"first half, second half");
    }
}

#[test]
fn any_thread_of_the_writing_process_publishes_at_close() {
    let fixture = Fixture::shared();
    let path = fixture.root().join("file");
    let writer = thread::spawn(move || {
        let mut file = File::create(path).unwrap();
        file.write_all(b"content").unwrap();
        file
    });
    let file = writer.join().unwrap();
    // `file` stays open, so no release can publish the object.
    drop(file.try_clone().unwrap());
    assert_eq!(fixture.get("file").unwrap(), b"content");
}

#[test]
fn a_child_that_writes_truncates_or_syncs_publishes() {
    let fixture = Fixture::shared();
    for (call, expected) in [
        ("write(1, b' child')", "parent child"),
        ("ftruncate(1, 0)", ""),
        ("fsync(1)", "parent"),
    ] {
        fixture.put("file", b"old");
        let mut file = File::create(fixture.root().join("file")).unwrap();
        file.write_all(b"parent").unwrap();
        // `command` keeps the parent's descriptor open.
        let mut command = Command::new("python3");
        command.args(["-c", &format!("import os; os.{call}")]);
        assert!(command.stdout(file).status().unwrap().success());
        assert_eq!(fixture.get("file").unwrap(), expected.as_bytes(), "{call}");
    }
}

#[test]
fn a_redirection_is_published_when_the_shell_returns() {
    let fixture = Fixture::shared();
    for shell in ["bash", "sh"] {
        for (script, expected) in [
            ("/bin/echo a > f", "a\n"),
            ("/bin/true > f", ""),
            ("(echo a; /bin/echo b; echo c) > f", "a\nb\nc\n"),
            ("exec 3> f", ""),
            ("exec 3> f; /bin/echo a >&3", "a\n"),
        ] {
            run(&fixture.root(), shell, &["-c", script]);
            let object = fixture.get("f").expect(script);
            assert_eq!(object, expected.as_bytes(), "{shell}: {script}");
            fs::remove_file(fixture.root().join("f")).unwrap();
        }
    }
}

#[test]
fn shell_redirection_append_and_copy_work() {
    let fixture = Fixture::shared();
    let root = fixture.root();
    let script = "
        set -e
        mkdir -p dir/deep
        echo one > dir/file
        (echo two; /bin/echo three; echo four) > dir/several
        echo more >> dir/file
        touch dir/empty
        cp -p dir/several dir/deep/copy
        cp -r dir other
        mv dir/file dir/renamed
        mv other/deep moved
        test ! -e other/deep
        cat moved/copy | tee piped > /dev/null
        : > dir/empty
        dd if=/dev/zero of=zeros bs=64k count=40 conv=fsync status=none
        rm -r other
        test ! -e other
        tar cf archive.tar dir && mkdir out && tar xf archive.tar -C out --touch
    ";
    run(&root, "bash", &["-c", script]);
    let text = |key: &str| String::from_utf8(fixture.get(key).expect(key)).unwrap();
    assert_eq!(text("dir/renamed"), "one\nmore\n");
    assert_eq!(text("dir/several"), "two\nthree\nfour\n");
    assert_eq!(text("moved/copy"), "two\nthree\nfour\n");
    assert_eq!(text("piped"), "two\nthree\nfour\n");
    assert_eq!(text("out/dir/renamed"), "one\nmore\n");
    assert_eq!(fixture.get("dir/empty"), Some(Vec::new()));
    assert_eq!(fixture.get("zeros").unwrap().len(), 40 << 16);
    assert_eq!(fixture.get("dir/file"), None);
    assert!(
        !fixture
            .list(&[("list-type", "2")])
            .iter()
            .any(|key| key.starts_with("other"))
    );
}

#[test]
fn unsupported_operations_return_specific_errors() {
    let fixture = Fixture::shared();
    let root = fixture.root();
    fs::write(root.join("file"), "0123456789").unwrap();
    fs::create_dir(root.join("dir")).unwrap();
    fs::write(root.join("dir/inside"), "").unwrap();
    let to = |name: &str| root.join(name);

    assert_eq!(errno(symlink("file", to("other"))), Errno::EPERM);
    assert_eq!(errno(fs::remove_dir(to("dir"))), Errno::ENOTEMPTY);
    assert_eq!(errno(fs::create_dir(to("dir"))), Errno::EEXIST);
    assert_eq!(errno(fs::create_dir(to("file"))), Errno::EEXIST);
    assert_eq!(errno(File::create(to(".snapshot"))), Errno::EISDIR);
    assert_eq!(errno(File::create(to(".snapshot/x"))), Errno::EROFS);
    fixture.put("implied/key", b"");
    let mode = fs::Permissions::from_mode(0o700);
    for name in ["dir", "file", "implied"] {
        fs::set_permissions(to(name), mode.clone()).unwrap();
        let found = fs::metadata(to(name)).unwrap();
        assert_eq!(found.mode() & 0o7777, 0o700, "{name}");
    }
}

#[test]
fn the_writer_that_replaces_an_object_sees_its_own_size_and_keeps_its_own_time() {
    let fixture = Fixture::shared();
    fixture.put("key", &[1; 1000]);
    let path = fixture.root().join("key");
    let mut file = OpenOptions::new()
        .write(true)
        .truncate(true)
        .open(&path)
        .unwrap();
    assert_eq!(file.metadata().unwrap().len(), 0);
    file.write_all(b"new").unwrap();
    assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), 3);
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000);
    file.set_modified(time).unwrap();
    file.sync_all().unwrap();
    assert_eq!(file.metadata().unwrap().len(), 3);
    assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), time);
    assert_eq!(fixture.get("key").unwrap(), b"new");
}
