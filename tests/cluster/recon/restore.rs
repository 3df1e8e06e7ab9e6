//! Restoring a file from a snapshot.

use std::fs;

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use serde_json::json;

use crate::fixture::{Api, shared_recon, with_recon};
use crate::sign_in::{USER, act, sign_in};

#[test]
fn a_restored_file_has_its_old_owner_rights_and_time() {
    let cluster = shared_recon();
    let vol = cluster.volume();
    let (bucket, root) = (
        cluster.bucket(&vol, "bucket"),
        sign_in(&Api::of(&cluster), &cluster.create_key("root")),
    );
    let describe = || {
        run(
            &bucket,
            "sh",
            &[
                "-c",
                "stat -c '%U %G %a %y' file && getfattr -d file && cat file",
            ],
        ) + &cluster.sh(&format!("key getacl {vol}/bucket/file"))
            + &cluster.sh(&format!("key getacl {vol}/flat/file"))
    };
    run(
        &bucket,
        "sh",
        &[
            "-c",
            "echo old > file && setfattr -n user.note -v kept file && chmod 640 file && chown daemon: file && touch -d 2020-02-02 file",
        ],
    );
    cluster.sh(&format!("key addacl -a user:ann:r {vol}/bucket/file"));
    cluster.sh(&format!("bucket create {vol}/flat --layout OBJECT_STORE"));
    assert_eq!(
        root.send("PUT", &format!("file?path=/{vol}/flat/file"), "old\n")
            .status,
        200
    );
    let before = describe();
    for name in ["bucket", "flat"] {
        cluster.sh(&format!("snapshot create {vol}/{name} before"));
        assert_eq!(
            root.send(
                "PUT",
                &format!("file?path=/{vol}/{name}/file&replace=true"),
                "new"
            )
            .status,
            200
        );
        let restore = |replace| json!({ "action": "restore", "path": format!("/{vol}/{name}/file"), "snapshot": "before", "replace": replace });
        assert_eq!(
            [false, true].map(|replace| act(&root, &restore(replace))),
            [409, 200],
            "{name}"
        );
        assert_eq!(cluster.sh(&format!("key cat {vol}/{name}/file")), "old\n");
    }
    assert_eq!(describe(), before);
}

#[test]
fn a_restored_object_keeps_its_encryption_and_only_valid_digests() {
    let cluster = shared_recon();
    let root = sign_in(&Api::of(&cluster), &cluster.create_key("root"));
    let docs = cluster.unique("docs");
    let paths = ["same", "edited"].map(|key| format!("/{docs}/{key}"));
    let (bucket, s3) = (cluster.bucket("s3v", &docs), S3::of(&cluster, "root"));
    let (sse, sum) = (
        ("x-amz-server-side-encryption", "AES256"),
        ("x-amz-checksum-crc32", "NhCmhg=="),
    );
    for path in &paths {
        let put = s3.call_with_headers(("PUT", path, &[]), &[sse, sum], b"hello");
        assert_eq!(put.status, 200, "{}", put.text);
    }
    run(&bucket, "sh", &["-c", "echo more >> edited && sync edited"]);
    cluster.sh(&format!("snapshot create s3v/{docs} before"));
    let [same, edited] = paths.each_ref().map(|path| {
        let restore = json!({ "action": "restore", "path": format!("/s3v{path}"), "snapshot": "before", "replace": true });
        assert_eq!(act(&root, &restore), 200);
        s3.call_with_headers(("HEAD", path, &[]), &[("x-amz-checksum-mode", "ENABLED")], b"")
    });
    assert_eq!(same.header(sse.0), Some(sse.1));
    assert_eq!(
        [same.header(sum.0), edited.header(sum.0)],
        [Some(sum.1), None]
    );
    assert_ne!(edited.header("etag"), same.header("etag"));
}

#[test]
fn a_file_that_is_restored_into_a_deleted_private_directory_stays_private() {
    let cluster = with_recon(1, &["ozone.security.enabled=true"]);
    let (guest, bucket) = (Api::of(&cluster), cluster.bucket("vol", "bucket"));
    run(
        &bucket,
        "sh",
        &[
            "-c",
            "chmod 1777 . && mkdir -p private/sub && echo secret > private/sub/file && chmod 700 private && chown -R bin: private",
        ],
    );
    let describe = || {
        run(
            &bucket,
            "stat",
            &[
                "-c",
                "%U %G %a",
                "private",
                "private/sub",
                "private/sub/file",
            ],
        )
    };
    let before = describe();
    cluster.succeed(&["sh", "snapshot", "create", "vol/bucket", "before"]);
    fs::remove_dir_all(bucket.join("private")).unwrap();
    let [root, user] = ["root", USER].map(|user| sign_in(&guest, &cluster.create_key(user)));
    assert_eq!(root.status("browse?path=/vol/bucket/private"), 404);
    let path = "/vol/bucket/private/sub/file";
    assert_eq!(
        act(
            &root,
            &json!({ "action": "restore", "path": path, "snapshot": "before" })
        ),
        200
    );
    assert_eq!(
        [&root, &user].map(|api| api.status(&format!("file?path={path}"))),
        [200, 403]
    );
    assert_eq!(describe(), before);
    assert_eq!(
        root.send("PUT", &format!("file?path={path}"), "other")
            .status,
        409
    );
    root.catch_up();
    assert_eq!(root.get("keys/open/summary")["totalOpenKeys"], 0);
}

#[test]
fn a_clone_has_the_sizes_of_its_source() {
    let cluster = shared_recon();
    let vol = cluster.volume();
    let (api, bucket) = (Api::of(&cluster), cluster.bucket(&vol, "bucket"));
    run(
        &bucket,
        "sh",
        &[
            "-c",
            "mkdir a b && seq 99999 > a/large && ln a/large b/link && echo small > b/small",
        ],
    );
    cluster.sh(&format!("snapshot create {vol}/bucket base"));
    cluster.sh(&format!("bucket clone {vol}/bucket base {vol}/clone"));
    api.catch_up();
    let [source, clone] =
        ["bucket", "clone"].map(|name| api.get(&format!("browse/sizes?path=/{vol}/{name}")));
    assert_eq!((&clone, &clone["files"]), (&source, &json!(3)));
}
