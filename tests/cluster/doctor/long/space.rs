//! Quotas, and space that no listing shows.

use std::fs;

use ozone_tests::content::{bytes, write_durably};
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn a_quota_is_named_before_and_after_it_is_reached_and_the_named_command_raises_it() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let (doctor, bucket) = (cluster.doctor(), cluster.bucket("vol", "bucket"));
    cluster.sh("bucket setquota --namespace-quota 10 --space-quota 1000B vol/bucket");
    (0..9).for_each(|n| write_durably(&bucket.join(n.to_string()), b"").unwrap());
    let found = doctor.finds(
        "quota",
        &[
            "/vol/bucket is close to its namespace quota",
            "9 names of 10",
        ],
    );
    assert_eq!(found.severity, "notice");
    doctor.cures(&found);

    write_durably(&bucket.join("large"), &[1; 1000]).unwrap();
    let found = doctor.finds("quota", &["/vol/bucket has reached its space quota"]);
    assert_eq!(found.severity, "warning");
    doctor.cures(&found);
}

#[test]
fn a_snapshot_that_holds_most_of_the_space_is_deleted_by_the_named_command() {
    let mut cluster = Cluster::new(ClusterOptions::single_replica());
    cluster.set("ozone.block.deleting.service.interval=1s");
    // The finding must end with the snapshot, and not pass on to the other one until the blocks are reclaimed.
    cluster.set("ozone.snapshot.deleting.service.interval=1h");
    cluster.restart();
    let (doctor, file) = (
        cluster.doctor(),
        cluster.bucket("vol", "bucket").join("file"),
    );
    cluster.sh("snapshot create vol/bucket empty");
    write_durably(&file, &bytes(1, 20 << 20)).unwrap();
    cluster.sh("snapshot create vol/bucket large");
    doctor.clears("snapshot_space");
    fs::remove_file(file).unwrap();
    doctor.cures(&doctor.finds(
        "snapshot_space",
        &["/vol/bucket", "deleting large frees 20"],
    ));
}

#[test]
fn an_abandoned_multipart_upload_is_named_until_it_is_aborted() {
    let mut cluster = Cluster::new(ClusterOptions::single_replica());
    cluster.set("ozone.om.open.mpu.expire.threshold=8s");
    cluster.restart();
    let (doctor, s3) = (cluster.doctor(), S3::of(&cluster, "root"));
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    let begun = s3.call_with_query("POST", ("/bucket/key", &[("uploads", "")]), b"");
    let found = doctor.finds(
        "stale_uploads",
        &["/s3v/bucket has 1 unfinished upload", "multipart"],
    );
    assert_eq!(
        found.command,
        "aws s3api list-multipart-uploads --bucket bucket"
    );
    let query = [("uploadId", begun.element("UploadId"))];
    assert_eq!(
        s3.call_with_query("DELETE", ("/bucket/key", &query), b"")
            .status,
        204
    );
    doctor.clears("stale_uploads");
}

#[test]
fn a_schedule_is_overdue_while_the_limit_of_snapshots_is_reached() {
    let mut cluster = Cluster::new(ClusterOptions::single_replica());
    cluster.set("ozone.om.fs.snapshot.max.limit=1");
    cluster.restart();
    cluster.sh("volume create vol");
    cluster.sh("bucket create vol/bucket");
    cluster.sh("snapshot create vol/bucket only");
    cluster.sh("snapshot schedule set vol/bucket --every 1s --keep 1");
    let doctor = cluster.doctor();
    doctor.finds(
        "schedule_overdue",
        &["/vol/bucket", "ozone.om.fs.snapshot.max.limit"],
    );
    cluster.sh("snapshot delete vol/bucket only");
    doctor.clears("schedule_overdue");
}
