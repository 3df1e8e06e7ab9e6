//! Hadoop's own client, and those of Python.

use ozone_tests::content::bytes;
use ozone_tests::java::{self, Jvm, python};
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::json;

use crate::contract::{Suite, assert_results};

/// The client causes the one failure, without a request. It has neither lease recovery nor unbuffering.
const SUITES: &[Suite] = &[
    ("Append", 8, 0, &[]),
    ("BulkDelete", 16, 3, &[]),
    ("Concat", 5, 0, &[]),
    ("ContentSummary", 2, 0, &[]),
    ("CopyFromLocal", 15, 0, &[]),
    ("Create", 14, 2, &[]),
    ("Delete", 8, 0, &[]),
    ("GetFileStatus", 20, 0, &[]),
    ("Mkdir", 8, 0, &[]),
    ("Open", 27, 0, &[]),
    ("Rename", 10, 0, &[]),
    ("Seek", 17, 0, &["testNegativeSeek"]),
    ("SetTimes", 1, 0, &[]),
    ("VectoredRead", 46, 0, &[]),
];

const OPTIONS: &[&str] = &[
    "create-visibility-delayed",
    "is-blobstore",
    "is-case-sensitive",
    "rejects-seek-past-eof",
    "rename-returns-false-if-dest-exists",
    "rename-returns-false-if-source-missing",
    "supports-append",
    "supports-available-on-closed-file",
    "supports-concat",
    "supports-getfilestatus",
    "supports-seek",
    "supports-seek-on-closed-file",
    "supports-settimes",
    "supports-strict-exceptions",
];

#[test]
#[ignore = "part of make conformance"]
fn webhdfs_passes_the_contract_suites() {
    let cluster = Cluster::start(ClusterOptions::default());
    assert_results(&cluster.webhdfs().endpoint(), OPTIONS, SUITES);
}

#[test]
#[ignore = "part of make conformance"]
fn fsspec_hdfs_and_opendal_read_and_write() {
    let cluster = Cluster::start(ClusterOptions::default().without_acls());
    let mut script = python();
    script.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/conformance/webhdfs_clients.py"
    ));
    script
        .arg(cluster.webhdfs().address)
        .arg(cluster.bucket("vol", "bucket"));
    assert!(
        script
            .env("no_proxy", "127.0.0.1")
            .status()
            .unwrap()
            .success()
    );
}

#[test]
#[ignore = "part of make conformance"]
fn hadoop_parses_the_replies_that_no_contract_suite_covers() {
    let jvm = Jvm::start_with(&mut java::webhdfs_client());
    let cluster = Cluster::start(ClusterOptions::default());
    let (fs, bucket, file) = (
        jvm.connect(&cluster.webhdfs().endpoint()),
        "/vol/bucket",
        "/vol/bucket/a+b %cé",
    );
    fs.write(file, &bytes(1, 100_000)).unwrap();
    assert_eq!(fs.list(bucket).unwrap(), ["a+b %cé"]);
    assert!(fs.read(file).unwrap() == bytes(1, 100_000));
    fs.call("createSnapshot", json!([bucket, "one"]));
    assert_eq!(fs.call("truncate", json!([file, 70_000])), true);
    fs.call("setXAttr", json!([file, "user.a", java::bytes(&[0, 255])]));
    assert_eq!(
        java::to_bytes(&fs.call("getXAttr", json!([file, "user.a"]))),
        [0, 255]
    );
    fs.call("modifyAclEntries", json!([file, ["user:daemon:rw-"]]));
    fs.call("access", json!([file, "READ_WRITE"]));
    fs.call("createSnapshot", json!([bucket, "two"]));
    for (method, args, expected) in [
        ("listXAttrs", json!([file]), "user.a"),
        ("getAclStatus", json!([file]), "daemon"),
        ("getFileBlockLocations", json!([file, 0, 1]), "127.0.0.1"),
        ("getQuotaUsage", json!([bucket]), "210000"),
        ("getServerDefaults", json!([]), "CRC32C"),
        ("getStatus", json!([bucket]), "remaining"),
        ("getTrashRoot", json!([file]), "/vol/bucket/.Trash/"),
        ("getSnapshotListing", json!([bucket]), ".snapshot/two"),
    ] {
        let reply = fs.call(method, args).to_string();
        assert!(reply.contains(expected), "{method}: {reply}");
    }
    let diff = fs
        .object("getSnapshotDiffReport", json!([bucket, "one", "two"]))
        .call("toString", json!([]));
    assert!(diff.as_str().unwrap().contains("M\t./a+b %cé"), "{diff}");

    let (web, ofs) = (cluster.webhdfs(), jvm.connect(&cluster.ofs()));
    for size in [0, 100, 100_000] {
        web.write("/vol/bucket/sum", &bytes(2, size));
        let ours = &web.ok("GET /vol/bucket/sum?op=GETFILECHECKSUM")["FileChecksum"];
        let jars = ofs.object("getFileChecksum", json!(["/vol/bucket/sum"]));
        assert_eq!(ours["algorithm"], jars.call("getAlgorithmName", json!([])));
        let value = hex::encode(java::to_bytes(&jars.call("getBytes", json!([]))));
        assert!(
            value.starts_with(ours["bytes"].as_str().unwrap()),
            "{value} {ours}"
        );
    }
}
