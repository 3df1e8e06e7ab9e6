//! Compatibility with boto3, the AWS CLI, s3cmd, rclone and Chromium.

use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) fn cluster() -> (Cluster, S3) {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "bilbo");
    (cluster, s3)
}

/// A script on this cluster must delete its buckets, or get unique names for them.
pub(crate) fn shared(options: ClusterOptions) -> (Cluster, S3) {
    let cluster = Cluster::shared_with(options);
    let s3 = S3::of(&cluster, &cluster.unique("bilbo"));
    (cluster, s3)
}

#[test]
fn boto3_puts_reads_and_deletes_keys() {
    let (_cluster, s3) = shared(ClusterOptions::with_fso_buckets());
    s3.script("objects.py");
}
