//! Counts the bytes that datanodes serve for downloads.

use ozone_tests::content::bytes;
use ozone_tests::metrics::served_bytes;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

const RANGE: usize = 8 << 20;
const SIZE: usize = 3 * RANGE;

#[test]
fn a_download_in_ranges_fetches_the_object_about_once() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    let (s3, content) = (S3::of(&cluster, "root"), bytes(1, SIZE));
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    assert_eq!(s3.call("PUT", "/bucket/key", &content).status, 200);
    let before = served_bytes(cluster.om_http());
    for (n, expected) in content.chunks(RANGE).enumerate() {
        let range = format!("bytes={}-{}", n * RANGE, (n + 1) * RANGE - 1);
        let headers = [("range", range.as_str())];
        let response = s3.call_with_headers(("GET", "/bucket/key", &[]), &headers, b"");
        assert!(
            response.status == 206 && response.body == expected,
            "{range}"
        );
    }
    let served = (served_bytes(cluster.om_http()) - before) as usize;
    assert!((SIZE..=SIZE * 12 / 10).contains(&served), "{served}");
}
