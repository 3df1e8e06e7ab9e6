//! The published jar against `ozone up`, both with their default settings.

use std::fs;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::java::Jvm;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::json;

#[test]
fn the_published_jar_shares_files_with_the_mount() {
    let jvm = Jvm::start();
    let cluster = Cluster::start(ClusterOptions {
        local_calls: true,
        ..ClusterOptions::default()
    });
    let ofs = jvm.connect(&cluster.ofs());
    assert!(ofs.mkdirs("/vol/bucket/dir").unwrap());
    let dir = cluster.mountpoint().join("vol/bucket/dir");

    for (name, len) in [("empty", 0), ("large", 5 << 20), ("small", 100)] {
        let path = format!("/vol/bucket/dir/{name}");
        let (first, second) = (bytes(1, len), bytes(2, len));
        ofs.write(&path, &first).unwrap();
        assert_eq!(ofs.status(&path).unwrap()["len"], len);
        assert!(ofs.read(&path).unwrap() == first, "{name}");
        assert!(fs::read(dir.join(name)).unwrap() == first, "{name}");
        write_durably(&dir.join(name), &second).unwrap();
        assert!(ofs.read(&path).unwrap() == second, "{name}");
    }

    assert!(ofs.rename("/vol/bucket/dir", "/vol/bucket/moved").unwrap());
    assert_eq!(
        ofs.list("/vol/bucket/moved").unwrap(),
        ["empty", "large", "small"]
    );
    let summary = ofs.call("getContentSummary", json!(["/vol/bucket"]));
    assert_eq!(summary["fileCount"], 3);
    assert!(ofs.delete("/vol/bucket/moved", true).unwrap());
    let missing = ofs.status("/vol/bucket/moved").unwrap_err();
    assert_eq!(missing.class, "FileNotFoundException");
}
