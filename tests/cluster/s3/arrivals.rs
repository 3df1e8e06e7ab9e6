//! The metadata and the `Last-Modified` of files that other interfaces have changed.

use std::os::unix::fs::MetadataExt;

use ozone_tests::s3::S3;
use ozone_tests::shell::run;
use ozone_tests::{Cluster, content};

pub(crate) const BUCKETS: [&str; 2] = ["fso", "obs"];

pub(crate) fn shared() -> (Cluster, S3) {
    with_buckets(Cluster::shared())
}

/// Creates one bucket for each layout, with the name of that layout.
pub(crate) fn with_buckets(cluster: Cluster) -> (Cluster, S3) {
    for layout in BUCKETS {
        let bucket = cluster.unique(layout);
        cluster.sh(&format!("bucket create --layout {layout} s3v/{bucket}"));
    }
    let s3 = S3::of(&cluster, "root");
    (cluster, s3)
}

pub(crate) fn last_modified(s3: &S3, path: &str) -> String {
    s3.call("HEAD", path, b"")
        .header("last-modified")
        .unwrap()
        .to_owned()
}

#[test]
fn a_file_from_a_mount_has_the_content_type_of_its_extension() {
    let (cluster, s3) = shared();
    for bucket in BUCKETS.map(|name| cluster.unique(name)) {
        for name in ["appended", "overwritten", "edited"] {
            let key = format!("/{bucket}/{name}.html");
            s3.call_with_headers(
                ("PUT", &key, &[]),
                &[("content-type", "text/x-own")],
                b"old",
            );
        }
        s3.call("PUT", &format!("/{bucket}/uploaded.html"), b"old");
        let script = "echo new | tee -a new.html appended.html STYLE.CSS html
            cp new.html overwritten.html; sed -i s/old/new/ edited.html";
        run(
            &cluster.mountpoint().join("s3v").join(&bucket),
            "sh",
            &["-ec", script],
        );
        for (key, expected) in [
            ("new.html", "text/html"),
            ("overwritten.html", "text/html"),
            ("edited.html", "text/html"),
            ("STYLE.CSS", "text/css"),
            ("appended.html", "text/x-own"),
            ("uploaded.html", "binary/octet-stream"),
            ("html", "binary/octet-stream"),
        ] {
            for query in [&[][..], &[("versionId", "null")]] {
                let reply = s3.call_with_query("GET", (&format!("/{bucket}/{key}"), query), b"");
                assert_eq!(
                    reply.header("content-type"),
                    Some(expected),
                    "{bucket}/{key}"
                );
            }
        }
    }
}

#[test]
fn a_mount_shows_the_time_in_the_metadata_of_an_upload_but_not_its_owner_or_mode() {
    let (cluster, s3) = shared();
    let sent = [
        ("x-amz-meta-mtime", "1557446400.25"),
        ("x-amz-meta-uid", "1234"),
        ("x-amz-meta-mode", "104777"),
    ];
    for bucket in BUCKETS.map(|name| cluster.unique(name)) {
        let key = format!("/{bucket}/key");
        let stat = || {
            let found = cluster
                .mountpoint()
                .join(format!("s3v{key}"))
                .metadata()
                .unwrap();
            (
                (found.mtime(), found.mtime_nsec()),
                (found.uid(), found.mode()),
            )
        };
        s3.call("PUT", &key, b"");
        let (_, rights) = stat();
        for size in [0, 10, 9 << 20] {
            s3.call("DELETE", &key, b"");
            s3.call_with_headers(("PUT", &key, &[]), &sent, &content::bytes(1, size));
            assert_eq!(
                stat(),
                ((1_557_446_400, 250_000_000), rights),
                "{key}: {size}"
            );
            assert!(!last_modified(&s3, &key).contains("2019"));
        }
        // As `rclone touch` does.
        let touch = [
            ("x-amz-copy-source", key.as_str()),
            ("x-amz-metadata-directive", "REPLACE"),
            ("x-amz-meta-mtime", "7"),
        ];
        s3.call_with_headers(("PUT", &key, &[]), &touch, b"");
        assert_eq!(stat().0, (7, 0), "{key}");
        let script = format!("touch -d @9 s3v{key}; sync s3v{key}");
        run(&cluster.mountpoint(), "sh", &["-ec", &script]);
        let shown = s3.call("HEAD", &key, b"");
        assert_eq!(shown.header("x-amz-meta-mtime"), None, "{key}");
    }
}
