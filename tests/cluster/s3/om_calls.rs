//! OM calls per S3 request. A small object costs one call per PUT or GET. A larger PUT adds a bucket lookup and a share
//! of a batched block allocation.

use std::collections::BTreeMap;

use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

/// Calls that a gateway might make for an object.
const CALLS: [&str; 11] = [
    "PutKey",
    "ReadKey",
    "CreateKey",
    "CommitKey",
    "GetKeyInfo",
    "Lookup",
    "GetAttr",
    "GetExtents",
    "InfoVolume",
    "InfoBucket",
    "AllocateBlocks",
];
pub(crate) const TIMES: u64 = 20;

/// Runs `work` `TIMES` times, and counts the OM calls by type.
pub(crate) fn calls(cluster: &Cluster, work: impl Fn(u64)) -> BTreeMap<&'static str, u64> {
    let count = || CALLS.map(|call| cluster.om_requests(call));
    let before = count();
    (0..TIMES).for_each(work);
    let counts = CALLS.into_iter().zip(count().into_iter().zip(before));
    let counts = counts.map(|(call, (after, before))| (call, after - before));
    counts.filter(|(_, count)| *count > 0).collect()
}

#[test]
fn a_small_object_costs_one_call_per_put_and_get() {
    let cluster = Cluster::start(ClusterOptions::default());
    let s3 = S3::of(&cluster, "bilbo");
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    for size in [0, 4 << 10, 16 << 10] {
        let content = vec![7; size];
        let path = |n: u64| format!("/bucket/dir/{size}/{n}");
        let put = calls(&cluster, |n| {
            assert_eq!(s3.call("PUT", &path(n), &content).status, 200);
        });
        assert_eq!(put, BTreeMap::from([("PutKey", TIMES)]));
        let got = calls(&cluster, |n| {
            assert!(s3.call("GET", &path(n), b"").body == content);
        });
        assert_eq!(got, BTreeMap::from([("ReadKey", TIMES)]));
    }
}
