//! Requests by name succeed while a mount keeps replacing the file under that name.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_tests::s3::S3;
use ozone_tests::wait::SetOnDrop;
use ozone_tests::{Cluster, ClusterOptions, ozone_fs};

#[test]
fn reads_copies_and_chmod_by_name_succeed_during_replacements() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("s3v", "bucket");
    let s3 = S3::of(&cluster, "root");
    let replace = || {
        fs::write(bucket.join("new"), "content").unwrap();
        fs::rename(bucket.join("new"), bucket.join("key")).unwrap();
    };
    replace();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop_guard = SetOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                replace();
            }
        });
        for _ in 0..30 {
            assert_eq!(
                ozone_fs::ok(&cluster, &["-cat", "/s3v/bucket/key"]),
                "content"
            );
            assert_eq!(cluster.sh("key cat s3v/bucket/key"), "content");
            ozone_fs::ok(&cluster, &["-chmod", "666", "/s3v/bucket/key"]);
            let source = [("x-amz-copy-source", "/bucket/key")];
            let copied = s3.call_with_headers(("PUT", "/bucket/copy", &[]), &source, b"");
            assert_eq!(copied.status, 200, "{}", copied.text);
        }
    });
}
