//! The long tests of [`crate::directories`].

use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

use crate::directories::{script, with_bucket};

fn start(sets: &[&str]) -> (Cluster, S3) {
    let mut options = ClusterOptions::with_fso_buckets();
    options.sets.extend(sets.iter().map(|set| (*set).into()));
    with_bucket(Cluster::start(options))
}

#[test]
fn a_recursive_deletion_leaves_only_directories_with_settings_which_go_with_the_bucket() {
    for acls in ["ozone.acl.enabled=false", "ozone.acl.enabled=true"] {
        let (cluster, s3) = start(&[acls]);
        script(
            &cluster,
            "mkdir made team native; chmod 2770 team; setfacl -d -m u:games:rx team; mkdir team/made",
        );
        cluster.sh("key addacl -a user:games:rw[DEFAULT] s3v/bucket/native");
        for dir in ["a/closed", "plain", "team/heir", "native/heir/heir"] {
            assert_eq!(
                s3.call("PUT", &format!("/bucket/{dir}/key"), b"x").status,
                200
            );
        }
        script(&cluster, "chmod 700 a/closed");
        s3.aws(&["s3", "rm", "--recursive", "s3://bucket"]);
        assert_eq!(s3.call("PUT", "/bucket/a/closed/key", b"x").status, 200);
        assert_eq!(s3.call("DELETE", "/bucket", b"").status, 409);
        assert_eq!(
            script(&cluster, "echo * */*; stat -c %a a/closed"),
            "a native team a/closed\n700\n"
        );
        assert_eq!(s3.call("DELETE", "/bucket/a/closed/key", b"").status, 204);
        let begun = s3.call_with_query("POST", ("/bucket/parts", &[("uploads", "")]), b"");
        assert_eq!(s3.call("DELETE", "/bucket", b"").status, 409);
        script(&cluster, "ls a/closed");
        s3.call_with_query(
            "DELETE",
            ("/bucket/parts", &[("uploadId", begun.element("UploadId"))]),
            b"",
        );
        assert_eq!(s3.call("DELETE", "/bucket", b"").status, 204);
    }
}

fn put_in_parts(s3: &S3, path: &str) {
    let begun = s3.call_with_query("POST", (path, &[("uploads", "")]), b"");
    let upload = ("uploadId", begun.element("UploadId"));
    let part = s3.call_with_query("PUT", (path, &[("partNumber", "1"), upload]), b"x");
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag").unwrap()
    );
    let done = s3.call_with_query("POST", (path, &[upload]), parts.as_bytes());
    assert_eq!(done.status, 200, "{}", done.text);
}

#[test]
fn uploads_get_the_group_and_the_default_acl_that_files_of_the_mount_get() {
    for acls in ["ozone.acl.enabled=false", "ozone.acl.enabled=true"] {
        let (cluster, s3) = start(&[acls]);
        cluster.sh("bucket create --layout obs s3v/flat");
        script(
            &cluster,
            "mkdir team; chgrp mail team ../flat; chmod 2770 team ../flat
             setfacl -d -m g::rwx,u:games:rx,o::- team ../flat
             cd team; mkdir dir; touch file replaced secret; chmod 600 secret",
        );
        for key in ["whole", "implied/deep", "marker/", "replaced", "secret"] {
            assert_eq!(
                s3.call("PUT", &format!("/bucket/team/{key}"), b"").status,
                200
            );
        }
        for path in ["/bucket/outside", "/flat/key"] {
            assert_eq!(s3.call("PUT", path, b"x").status, 200);
        }
        // A copy gets no more permissions than its source has.
        script(&cluster, "chmod 660 outside");
        let source = [("x-amz-copy-source", "bucket/outside")];
        assert_eq!(
            s3.call_with_headers(("PUT", "/bucket/team/copy", &[]), &source, b"")
                .status,
            200
        );
        put_in_parts(&s3, "/bucket/team/parts");
        cluster.sh("key put s3v/bucket/team/sh /etc/passwd");
        cluster.succeed(&["fs", "-put", "/etc/passwd", "/s3v/bucket/team/fs"]);
        cluster.succeed(&["fs", "-mkdir", "/s3v/bucket/team/made"]);
        let rights = |name| {
            script(
                &cluster,
                &format!("cd team; stat -c '%G %a' {name}; getfacl -c {name}"),
            )
        };
        let (file, dir) = (rights("file"), rights("dir"));
        assert!(file.starts_with("mail 660") && dir.starts_with("mail 2770"));
        for name in "whole implied/deep replaced copy parts sh fs ../../flat/key".split(' ') {
            assert_eq!(rights(name), file, "{name} with {acls}");
        }
        for name in ["implied", "marker", "made"] {
            assert_eq!(rights(name), dir, "{name} with {acls}");
        }
        assert!(rights("secret").starts_with("mail 600"));
    }
}
