//! The long tests of [`crate::om_calls`].

use std::collections::BTreeMap;

use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

use crate::om_calls::{TIMES, calls};

#[test]
fn a_block_object_costs_two_calls_per_put_and_one_per_get() {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    let content = vec![7; 100 << 10];
    let path = |n: u64| format!("/bucket/{n}");
    let mut put = calls(&cluster, |n| {
        assert_eq!(s3.call("PUT", &path(n), &content).status, 200);
    });
    let blocks = put.remove("AllocateBlocks").unwrap();
    assert!(
        blocks <= TIMES / 4,
        "{blocks} allocations of {TIMES} blocks"
    );
    let wanted = BTreeMap::from([("InfoBucket", TIMES), ("PutKey", TIMES)]);
    assert_eq!(put, wanted);
    let got = calls(&cluster, |n| {
        assert!(s3.call("GET", &path(n), b"").body == content);
    });
    assert_eq!(got, BTreeMap::from([("ReadKey", TIMES)]));
}
