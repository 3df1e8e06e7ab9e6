//! Volumes, buckets and their features.

use std::fs;
use std::time::Duration;

use ozone_tests::wait::wait_for;
use serde_json::json;

use super::{Site, assert_throws};

pub(super) fn volumes_and_buckets_are_directories(site: &Site) {
    let ofs = &site.ofs;
    assert!(ofs.mkdirs("/new/bucket").unwrap());
    assert!(ofs.list("/").unwrap().contains(&"new".to_owned()));
    assert_eq!(ofs.list("/new").unwrap(), ["bucket"]);
    site.create(
        "/new/bucket",
        &Vec::from_iter((0..70).map(|n| format!("{n}/file"))),
    );
    for path in ["/new/bucket", "/new"] {
        assert_eq!(ofs.status(path).unwrap()["directory"], true);
        assert_throws(ofs.delete(path, false), "PathIsNotEmptyDirectoryException");
    }
    assert!(ofs.delete("/new/bucket", true).unwrap() && ofs.delete("/new", false).unwrap());
    assert_throws(ofs.status("/new/bucket/key"), "FileNotFoundException");
    assert!(!site.mounted("/new").exists());
}

pub(super) fn only_plain_trees_are_served(site: &Site) {
    let ofs = &site.ofs;
    ofs.mkdirs("/vol").unwrap();
    site.cluster
        .sh("bucket create --layout OBJECT_STORE vol/flat");
    assert_throws(ofs.list("/vol/flat"), "OBJECT_STORE");
    site.cluster
        .sh("bucket create --enforcegdpr=true vol/secret");
    assert_throws(ofs.list("/vol/secret"), "GDPR");
    let builder = site
        .jvm
        .class("org.apache.hadoop.ozone.client.BucketArgs")
        .object("newBuilder", json!([]));
    let args = builder
        .object("setBucketEncryptionKey", json!(["key"]))
        .object("build", json!([]));
    let volume = site.object_store().object("getVolume", json!(["vol"]));
    assert_throws(
        volume.try_call("createBucket", json!(["encrypted", args.handle()])),
        "encryption key",
    );
    site.cluster
        .succeed(&["admin", "encryption", "create", "key"]);
    volume.call("createBucket", json!(["encrypted", args.handle()]));
    let bucket = volume.object("getBucket", json!(["encrypted"]));
    assert_eq!(bucket.call("getEncryptionKeyName", json!([])), "key");
    site.cluster.sh("bucket create --layout LEGACY vol/old");
    site.create("/vol/old", &["dir/file"]);
    assert!(ofs.rename("/vol/old/dir", "/vol/old/moved").unwrap());
    assert_eq!(site.content("/vol/old/moved/file"), "dir/file");
    assert_eq!(
        ofs.list("/vol").unwrap(),
        ["encrypted", "flat", "old", "secret"]
    );
}

pub(super) fn links_lead_to_their_source(site: &Site) {
    let ofs = &site.ofs;
    site.create("/vol/source", &["file"]);
    site.cluster.sh("bucket link vol/source vol/link");
    assert_eq!(
        ofs.call("getLinkTarget", json!(["/vol/link"])),
        "/vol/source"
    );
    assert!(
        ofs.mkdirs("/vol/link/dir").unwrap()
            && ofs.rename("/vol/link/file", "/vol/link/dir").unwrap()
    );
    assert_eq!(ofs.list("/vol/link").unwrap(), ["dir"]);
    assert_eq!(ofs.read("/vol/link/dir/file").unwrap(), b"file");
    assert!(ofs.delete("/vol/link", true).unwrap());
    assert_eq!(site.content("/vol/source/dir/file"), "file");
    site.cluster.sh("bucket link vol/missing vol/dangling");
    assert!(ofs.list("/vol/dangling").unwrap().is_empty());
    assert!(ofs.delete("/vol/dangling", true).unwrap());
}

pub(super) fn quotas_are_set_and_enforced(site: &Site) {
    let ofs = &site.ofs;
    ofs.mkdirs("/vol/small/one").unwrap();
    let volume = site.object_store().object("getVolume", json!(["vol"]));
    assert_eq!(volume.call("getQuotaInBytes", json!([])), -1);
    let bucket = volume.object("getBucket", json!(["small"]));
    let quota = site
        .jvm
        .class("org.apache.hadoop.hdds.client.OzoneQuota")
        .object("getOzoneQuota", json!([1 << 30, 2]));
    bucket.call("setQuota", json!([quota.handle()]));
    ofs.mkdirs("/vol/small/two").unwrap();
    assert_throws(ofs.mkdirs("/vol/small/three"), "QUOTA_EXCEEDED");
    assert_throws(ofs.write("/vol/small/three", b""), "QUOTA_EXCEEDED");
    bucket.call("clearNamespaceQuota", json!([]));
    ofs.mkdirs("/vol/small/three").unwrap();
}

pub(super) fn snapshots_are_read_and_compared(site: &Site) {
    const BUCKET: &str = "/vol/past";
    let (ofs, names) = (&site.ofs, ["a", "b", "c", "d", "e"]);
    site.create("/vol/past/dir", &names);
    ofs.call("createSnapshot", json!([BUCKET, "first"]));
    assert!(
        ofs.delete("/vol/past/dir/a", false).unwrap()
            && ofs.rename("/vol/past/dir/b", "/vol/past/b").unwrap()
    );
    site.create(BUCKET, &["dir/c", "new"]);
    ofs.call("createSnapshot", json!([BUCKET, "draft"]));
    ofs.call("renameSnapshot", json!([BUCKET, "draft", "second"]));
    let diff = |to: &str| {
        let report = ofs.object("getSnapshotDiffReport", json!([BUCKET, "first", to]));
        report
            .object("getDiffList", json!([]))
            .call("toString", json!([]))
    };
    // The empty name is the present.
    for to in ["second", ""] {
        assert_eq!(
            diff(to),
            "[-\t./dir/a, R\t./dir/b -> ./b, +\t./new, M\t./dir/c]"
        );
    }
    assert_eq!(diff("first"), "[]");
    assert_throws(
        ofs.try_call("getSnapshotDiffReport", json!([BUCKET, "first", "missing"])),
        "not found",
    );

    assert_eq!(
        ofs.list("/vol/past/.snapshot").unwrap(),
        ["first", "second"]
    );
    let old = |key: &str| format!("{BUCKET}/.snapshot/first/{key}");
    assert_eq!(ofs.list(&old("")).unwrap(), ["dir"]);
    assert_eq!(ofs.list(&old("dir")).unwrap(), names);
    assert_eq!(ofs.read(&old("dir/c")).unwrap(), b"c");
    assert_throws(ofs.mkdirs(&old("new")), "read-only");
    assert_throws(
        ofs.try_call("setTimes", json!([old("dir/d"), 1, 1])),
        "read-only",
    );
    assert_throws(ofs.delete(&old("dir"), true), "PathPermissionException");
    assert_throws(ofs.rename(&old("dir/d"), BUCKET), "INVALID_KEY_NAME");
    ofs.call("deleteSnapshot", json!([BUCKET, "first"]));
    assert_throws(ofs.status(&old("dir")), "FileNotFoundException");
}

pub(super) fn the_om_takes_checkpoints_of_the_trash(site: &mut Site) {
    site.create("/vol/bin", &["dir/file"]);
    assert_eq!(
        site.trash(&site.ofs)
            .call("moveToTrash", json!(["/vol/bin/dir/file"])),
        true
    );
    site.cluster.stop();
    site.cluster.set("fs.trash.interval=60");
    site.cluster.restart();
    let checkpoint = wait_for(Duration::from_secs(120), || {
        let mut entries = fs::read_dir(site.mounted("/vol/bin/.Trash/root"))
            .unwrap()
            .map(|it| it.unwrap().path());
        entries
            .find(|it| !it.ends_with("Current"))
            .ok_or_else(|| "no checkpoint".to_owned())
    });
    assert_eq!(fs::read(checkpoint.join("dir/file")).unwrap(), b"dir/file");
}
