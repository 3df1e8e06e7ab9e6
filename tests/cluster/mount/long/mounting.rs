//! The long tests of [`crate::mounting`].

use ozone_tests::{Cluster, ClusterOptions};

use crate::mounting::{SOURCES, mount, sh};

#[test]
fn file_handles_of_snapshots_outlast_their_inodes_and_stay_inside_the_root() {
    let cluster = Cluster::start(ClusterOptions::default());
    cluster.sh("volume create vol");
    for layout in ["fso", "obs"] {
        cluster.sh(&format!("bucket create --layout {layout} vol/{layout}"));
        let bucket = cluster.mountpoint().join("vol").join(layout);
        sh(&bucket, "mkdir x; sync .");
        let inner = mount(&cluster, &format!("/vol/{layout}/x"));
        let (a, b) = (bucket.display(), inner.path().display());
        let script = format!("python3 {SOURCES}/../file_servers.py snapshot_handles {a} {b}");
        assert_eq!(
            sh(&bucket, &script),
            "ESTALE ESTALE\n".repeat(2),
            "{layout}"
        );
    }
}
