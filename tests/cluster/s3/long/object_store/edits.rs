//! The long tests of [`crate::object_store::edits`].

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;

use ozone_tests::content::bytes;
use ozone_tests::shell::run;

use crate::object_store::fixture::Fixture;

const ENCRYPTION: &str = "x-amz-server-side-encryption";

#[test]
fn a_file_can_be_edited_and_read_before_it_is_published() {
    let fixture = Fixture::start();
    let (cluster, root) = (&fixture.cluster, fixture.root());
    // The blocks of this bucket have secrets of their own.
    cluster.sh("bucket create -g --layout obs s3v/gdpr");
    let second = cluster.mount_again();
    let (binary, om) = (
        ozone_tests::cluster::binary(),
        format!("ozone.om.address={}", cluster.om_address()),
    );
    for (path, steps) in [("s3v/bucket/file", "60"), ("s3v/gdpr/file", "30")] {
        let elsewhere = second.path().join(path);
        let args = [
            "-c",
            include_str!("edits.py"),
            path,
            elsewhere.to_str().unwrap(),
            steps,
            binary.to_str().unwrap(),
            "--set",
            &om,
            "sh",
            "key",
            "cat",
            path,
        ];
        run(&cluster.mountpoint(), "python3", &args);
    }

    let old = bytes(1, 100_000);
    fixture.s3.call_with_headers(
        ("PUT", "/bucket/log", &[]),
        &[
            ("content-type", "text/x-log"),
            ("x-amz-tagging", "a=1&b=2"),
            (ENCRYPTION, "AES256"),
        ],
        &old,
    );
    cluster.sh("snapshot create s3v/bucket before");
    let reads = cluster.om_requests("GetExtents");
    run(&root, "sh", &["-c", "printf more >> log"]);
    assert_eq!(
        cluster.om_requests("GetExtents"),
        reads,
        "the append has read the object"
    );
    let appended = fixture.call("GET", "log", b"");
    assert!(appended.body == [&old[..], b"more"].concat());
    assert_eq!(appended.header("content-type"), Some("text/x-log"));
    assert_eq!(appended.header("x-amz-tagging-count"), Some("2"));
    assert_eq!(appended.header(ENCRYPTION), Some("AES256"));
    assert!(fs::read(root.join(".snapshot/before/log")).unwrap() == old);
    fs::write(root.join("log"), &appended.body).unwrap();
    assert_eq!(
        fixture.call("GET", "log", b"").header(ENCRYPTION),
        Some("AES256")
    );

    let mut both = File::create_new(root.join("both")).unwrap();
    both.write_all(b"mine").unwrap();
    drop(both.try_clone().unwrap());
    fixture.put("both", b"replaced meanwhile");
    let mut read = [0; 4];
    both.read_exact_at(&mut read, 0).unwrap();
    assert_eq!(&read, b"mine");
    drop(both);

    let mut file = OpenOptions::new()
        .append(true)
        .open(root.join("log"))
        .unwrap();
    file.write_all(b"!").unwrap();
    file.sync_all().unwrap();
    assert!(fixture.get("log").unwrap() == [&old[..], b"more!"].concat());
    fs::remove_file(root.join("log")).unwrap();
    file.write_all(b"?").unwrap();
    file.sync_all().unwrap();
    assert_eq!(fixture.get("log"), None);
}

#[test]
fn directories_stay_correct_across_listings_renames_and_removals() {
    let fixture = Fixture::start();
    fixture.put("implied/deep/key", b"");
    fixture.put("bare/key", b"");
    let second = fixture.cluster.mount_again();
    let elsewhere = second.path().join("s3v/bucket");
    let args = [
        "-Ic",
        include_str!("directories.py"),
        elsewhere.to_str().unwrap(),
    ];
    run(&fixture.root(), "python3", &args);
}
