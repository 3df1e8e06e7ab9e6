//! The long tests of [`crate::ozone_fs_tools`].

use std::fs;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::ozone_fs::{fs_with, ok, refused};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::ozone_fs_tools::{crc32, with_trash};

#[test]
fn the_om_checkpoints_and_expires_the_trash_of_all_users() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let trash = bucket.join(".Trash");
    // One user has an expired checkpoint, and another has a newly trashed file.
    fs::create_dir_all(trash.join("bilbo/200101000000/dir")).unwrap();
    fs::write(trash.join("bilbo/200101000000/dir/file"), "old").unwrap();
    fs::create_dir_all(trash.join("frodo/Current")).unwrap();
    fs::write(trash.join("frodo/Current/file"), "new").unwrap();
    fs::create_dir_all(trash.join("frodo/mine")).unwrap();
    cluster.stop();
    cluster.set("ozone.fs.trash.interval=60");
    cluster.restart();
    let names = |dir: &str| -> Vec<_> {
        let entries = fs::read_dir(trash.join(dir)).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    wait_for(Duration::from_secs(30), || {
        match (names("bilbo").len(), trash.join("frodo/Current").exists()) {
            (0, false) => Ok(()),
            (old, now) => Err(format!(
                "{old} old checkpoints are left, Current exists: {now}"
            )),
        }
    });
    let left = names("frodo");
    let [checkpoint, mine] = &left[..] else {
        panic!("expected a checkpoint and `mine`: {left:?}");
    };
    assert_eq!(mine, "mine");
    let kept = trash.join("frodo").join(checkpoint).join("file");
    assert_eq!(fs::read(kept).unwrap(), b"new");
}

#[test]
fn removed_files_stay_in_the_trash_until_expunged() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let user = ok(&cluster, &["-stat", "%u", "/vol/bucket"]);
    let trash = format!(".Trash/{}", user.trim());
    let current = bucket.join(&trash).join("Current");
    fs::create_dir_all(bucket.join("a/b")).unwrap();
    fs::write(bucket.join("a/b/file"), "first").unwrap();
    let om = format!("ofs://{}/vol/bucket", cluster.om_address());
    let file = format!("{om}/a/b/file");
    assert_eq!(refused(&cluster, 0, &with_trash(&["-rm", &file])), "");
    assert_eq!(fs::read(current.join("a/b/file")).unwrap(), b"first");
    // The name now collides in the trash.
    fs::write(bucket.join("a/b/file"), "second").unwrap();
    ok(&cluster, &with_trash(&["-rm", "/vol/bucket/a/b/file"]));
    assert_eq!(fs::read(current.join("a/b/file")).unwrap(), b"first");
    assert_eq!(fs::read_dir(current.join("a/b")).unwrap().count(), 2);
    ok(&cluster, &with_trash(&["-rm", "-r", "/vol/bucket/a"]));
    assert!(!bucket.join("a").exists());

    // Expunge creates a timestamped checkpoint, and keeps checkpoints younger than an hour.
    assert_eq!(refused(&cluster, 0, &with_trash(&["-expunge"])), "");
    assert!(!current.exists());
    let checkpoints: Vec<_> = fs::read_dir(bucket.join(&trash)).unwrap().collect();
    assert_eq!(checkpoints.len(), 1);
    let name = checkpoints[0].as_ref().unwrap().file_name();
    assert!(name.len() == 12 && name.to_str().unwrap().bytes().all(|b| b.is_ascii_digit()));
    assert_eq!(refused(&cluster, 0, &with_trash(&["-expunge"])), "");
    fs::rename(
        bucket.join(&trash).join(name),
        bucket.join(&trash).join("200101000000"),
    )
    .unwrap();
    assert_eq!(refused(&cluster, 0, &with_trash(&["-expunge"])), "");
    assert_eq!(fs::read_dir(bucket.join(&trash)).unwrap().count(), 0);

    fs::write(bucket.join("key"), "third").unwrap();
    let delete = |key: &str| {
        let set = ["--set", "fs.trash.interval=60"];
        let output = cluster.ozone(&[&set[..], &["sh", "key", "delete", key]].concat());
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    };
    let moved = format!("Key moved inside Trash: /{trash}/Current/key\n");
    assert_eq!(delete("/vol/bucket/key"), (true, moved));
    assert!(!bucket.join("key").exists());
    assert_eq!(fs::read(current.join("key")).unwrap(), b"third");
    let (done, why) = delete(&format!("/vol/bucket/{trash}/Current/key"));
    assert!(!done && why.contains("Use fs command"), "{why}");
    assert_eq!(fs::read(current.join("key")).unwrap(), b"third");
    let (done, why) = delete("/vol/bucket/key");
    assert!(!done && why.contains("KEY_NOT_FOUND"), "{why}");
    fs::remove_dir_all(&current).unwrap();

    fs::write(bucket.join("x"), "x").unwrap();
    ok(
        &cluster,
        &with_trash(&["-rm", "-skipTrash", "/vol/bucket/x"]),
    );
    assert!(!current.exists());
    fs::write(bucket.join("x"), "x").unwrap();
    ok(&cluster, &with_trash(&["-rm", "/vol/bucket/x"]));
    // Removing a file from the trash deletes it permanently.
    let path = format!("/vol/bucket/{trash}/Current/x");
    assert_eq!(
        ok(&cluster, &with_trash(&["-rm", &path])),
        format!("Deleted {path}\n")
    );
    refused(&cluster, 0, &with_trash(&["-expunge", "-immediate"]));
    assert_eq!(fs::read_dir(bucket.join(&trash)).unwrap().count(), 0);
    ok(&cluster, &with_trash(&["-rm", "-r", "/vol/bucket/.Trash"]));
    assert!(!bucket.join(".Trash").exists());
}

#[test]
fn append_head_tail_checksum_and_getmerge_work() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let large = bytes(2, 3 << 20);
    let (one, two) = (cluster.scratch().join("one"), cluster.scratch().join("two"));
    fs::write(&one, &large).unwrap();
    fs::write(&two, "the end").unwrap();
    let (one, two) = (one.to_str().unwrap(), two.to_str().unwrap());
    ok(&cluster, &["-appendToFile", one, two, "/vol/bucket/file"]);
    let piped = fs_with(
        &cluster,
        &["-appendToFile", "-", "/vol/bucket/file"],
        b", piped",
    );
    assert!(piped.status.success(), "{piped:?}");
    let whole = [large.as_slice(), b"the end, piped"].concat();
    assert!(fs::read(bucket.join("file")).unwrap() == whole);
    let file = "/vol/bucket/file";
    let head = fs_with(&cluster, &["-head", file], b"").stdout;
    assert!(head == whole[..1024]);
    let tail = fs_with(&cluster, &["-tail", file], b"").stdout;
    assert!(tail == whole[whole.len() - 1024..]);
    let sum = format!("{file}\tCOMPOSITE-CRC32\t{:08x}\n", crc32(&whole));
    assert_eq!(ok(&cluster, &["-checksum", file]), sum);

    fs::create_dir_all(bucket.join("parts/deeper")).unwrap();
    fs::write(bucket.join("parts/1"), "one").unwrap();
    fs::write(bucket.join("parts/2"), "").unwrap();
    fs::write(bucket.join("parts/3"), "three").unwrap();
    let merged = cluster.scratch().join("merged");
    let to = merged.to_str().unwrap();
    ok(&cluster, &["-getmerge", "/vol/bucket/parts", to]);
    assert_eq!(fs::read(&merged).unwrap(), b"onethree");
    ok(
        &cluster,
        &[
            "-getmerge",
            "-nl",
            "-skip-empty-file",
            "/vol/bucket/parts",
            to,
        ],
    );
    assert_eq!(fs::read(&merged).unwrap(), b"one\nthree\n");

    // `/tmp` maps to a per-user bucket.
    ok(&cluster, &["-mkdir", "/tmp"]);
    ok(&cluster, &["-put", two, "/tmp/file"]);
    assert_eq!(ok(&cluster, &["-ls", "-C", "/tmp"]), "/tmp/file\n");
    assert_eq!(ok(&cluster, &["-cat", "/tmp/file"]), "the end");
    let buckets: Vec<_> = fs::read_dir(cluster.mountpoint().join("tmp"))
        .unwrap()
        .collect();
    assert_eq!(buckets[0].as_ref().unwrap().file_name().len(), 32);
}
