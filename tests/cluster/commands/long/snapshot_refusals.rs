//! The long tests of [`crate::snapshot_refusals`].

use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn the_snapshot_limit_is_enforced() {
    let mut cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.om.fs.snapshot.max.limit=2".to_owned()],
        ..ClusterOptions::default()
    });
    cluster.bucket("vol", "one");
    cluster.bucket("vol", "two");
    cluster.sh("snapshot create vol/one first");
    cluster.sh("snapshot create vol/one second");
    // Each bucket has its own limit.
    cluster.sh("snapshot create vol/two first");
    cluster.kill9();
    cluster.restart();
    let stderr = cluster.sh_refused("snapshot create vol/one third");
    assert!(
        stderr.starts_with("INVALID_SNAPSHOT_ERROR there are 2 snapshots")
            && stderr.contains("ozone.om.fs.snapshot.max.limit"),
        "{stderr}"
    );
    cluster.sh("snapshot delete vol/one second");
    cluster.sh("snapshot create vol/one third");
    cluster.sh_refused("snapshot create vol/one fourth");
}
