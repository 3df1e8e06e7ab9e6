//! The long tests of [`crate::open_readers`].

use std::fs;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_tests::s3::S3;
use ozone_tests::wait::SetOnDrop;
use ozone_tests::{Cluster, ClusterOptions, content};

use crate::open_readers::{
    SIZE, assert_same, create_cached, file_on, open_cached, own_single_replica, read_all,
    single_replica,
};

#[test]
fn writes_beside_a_reader_are_durable_and_corrupt_no_block() {
    let (mut cluster, bucket) = own_single_replica();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 4);
    let reader = open_cached(&path);
    let writer = OpenOptions::new().write(true).open(&path).unwrap();
    for round in 0..20u8 {
        let at = usize::from(round) * 140_000;
        writer.write_all_at(&[round; 3000], at as u64).unwrap();
        bytes[at..at + 3000].fill(round);
        assert_same(&read_all(&reader), &bytes);
    }
    writer.sync_all().unwrap();
    cluster.kill9();
    drop((reader, writer));
    cluster.restart();
    assert_same(&fs::read(&path).unwrap(), &bytes);
    let got = cluster.scratch().join("got");
    let out = cluster.ozone(&["sh", "key", "get", "vol/bucket/f", got.to_str().unwrap()]);
    assert!(out.status.success(), "{out:?}");
    assert_same(&fs::read(got).unwrap(), &bytes);
}

#[test]
fn writing_a_key_does_not_change_a_copy_that_shares_its_block() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let s3 = S3::of(&cluster, "root");
    let name = cluster.unique("bucket");
    let bucket = cluster.bucket("s3v", &name);
    let bytes = create_cached(&bucket.join("one"), 11);
    s3.aws(&[
        "s3api",
        "copy-object",
        "--bucket",
        &name,
        "--key",
        "two",
        "--copy-source",
        &format!("{name}/one"),
    ]);
    let one = open_cached(&bucket.join("one"));
    let two = File::open(bucket.join("two")).unwrap();
    assert_same(&read_all(&two), &bytes);
    let writer = OpenOptions::new()
        .write(true)
        .open(bucket.join("one"))
        .unwrap();
    writer.write_all_at(b"changed", 100).unwrap();
    writer.sync_all().unwrap();
    assert_eq!(&read_all(&one)[100..107], b"changed");
    assert_same(&read_all(&two), &bytes);
    drop(one);
    assert_same(&fs::read(bucket.join("two")).unwrap(), &bytes);
}

#[test]
fn concurrent_stats_do_not_hide_writes_from_another_mount() {
    let (cluster, bucket) = single_replica();
    let second = cluster.mount_again();
    let path = bucket.join("f");
    let mut bytes = create_cached(&path, 12);
    let reader = open_cached(&path);
    let writer = OpenOptions::new()
        .write(true)
        .open(file_on(&cluster, &second))
        .unwrap();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop_guard = SetOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                fs::metadata(&path).unwrap();
            }
        });
        for round in 0..30u8 {
            let at = usize::from(round) * 50_000;
            writer.write_all_at(&[round; 20_000], at as u64).unwrap();
            writer.sync_all().unwrap();
            bytes[at..at + 20_000].fill(round);
            assert_same(&read_all(&reader), &bytes);
        }
    });
}

#[test]
fn writes_to_a_shared_block_are_visible_and_corrupt_no_replica() {
    let cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        ..ClusterOptions::single_replica()
    });
    let bucket = cluster.bucket("vol", "bucket");
    let second = cluster.mount_again();
    let there = second.path().join("vol/bucket/f");
    let mut bytes = content::bytes(13, SIZE);
    let writer = content::write_unsplit(&there, &bytes).unwrap();
    let path = bucket.join("f");
    assert_same(&fs::read(&path).unwrap(), &bytes);
    let reader = open_cached(&path);
    for round in 1..6u8 {
        writer.write_all_at(&[round; 300_000], 777).unwrap();
        writer.sync_all().unwrap();
        bytes[777..300_777].fill(round);
        assert_same(&read_all(&reader), &bytes);
    }
    drop((reader, writer));
    assert_same(&fs::read(&path).unwrap(), &bytes);
    assert_same(&fs::read(&there).unwrap(), &bytes);
}
