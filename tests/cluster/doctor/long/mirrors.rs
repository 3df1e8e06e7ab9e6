//! Mirrors that have stopped, or skip files.

use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::minio::Minio;
use ozone_tests::{Cluster, ClusterOptions};
use serde_json::Value;

#[test]
fn a_mirror_of_either_kind_lags_until_its_snapshot_is_deleted() {
    let (mut cluster, minio) = (Cluster::start(ClusterOptions::default()), Minio::start());
    let snapshots = [("near", "vol/target"), ("far", "s3://backup/far")].map(|(bucket, target)| {
        cluster.bucket("vol", bucket);
        let mut command = Command::new(binary());
        command
            .envs(minio.env())
            .arg("--conf")
            .arg(cluster.site_file());
        let output = command
            .args(["mirror", "run", &format!("vol/{bucket}"), target])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let round: Value = serde_json::from_slice(&output.stdout).unwrap();
        let name = round["snapshot"].as_str().unwrap();
        (
            format!("vol/{bucket} {name}"),
            format!("mirror:{}", name.split('-').nth(1).unwrap()),
        )
    });
    let (doctor, (far, hold)) = (cluster.doctor(), &snapshots[1]);
    cluster.sh(&format!("snapshot release {far} --name {hold}"));
    doctor.cures(&doctor.finds("mirror_lag", &["/vol/far", "released"]));

    cluster.stop();
    cluster.set("ozone.om.mirror.max.lag=1ms");
    cluster.restart();
    for side in ["of /vol/near", "of /vol/far", "into /vol/target"] {
        doctor.follow(&doctor.finds("mirror_lag", &[side, "has stopped"]));
    }
    cluster.succeed(&["mirror", "failover", "vol/target"]);
    for (snapshot, hold) in snapshots {
        cluster.sh(&format!("snapshot release {snapshot} --name {hold}"));
        cluster.sh(&format!("snapshot delete {snapshot}"));
    }
    doctor.clears("mirror_lag");
}

#[test]
fn a_skipped_file_is_reported_until_it_arrives() {
    let cluster = Cluster::start(ClusterOptions::default());
    let source = cluster.bucket("vol", "source");
    cluster.sh("bucket create --space-quota 1MB vol/target");
    std::fs::write(source.join("large"), vec![1_u8; 2 << 20]).unwrap();
    let (doctor, run) = (
        cluster.doctor(),
        ["mirror", "run", "vol/source", "vol/target"],
    );
    assert_eq!(cluster.ozone(&run).status.code(), Some(3));
    doctor.follow(&doctor.finds("mirror_lag", &["into /vol/target", "skipped 1 of"]));
    cluster.sh("bucket clrquota vol/target --space-quota");
    cluster.succeed(&run);
    doctor.clears("mirror_lag");
}
