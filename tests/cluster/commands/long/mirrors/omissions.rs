//! Versions and protections that a mirror cannot carry.

use ozone_tests::content::bytes;

use super::MIB;
use super::objects::CUSTOMER_KEY;
use super::protections::{RUN, call, get, history, start};
use super::store_objects::OwnStore;
use crate::mirrors::{exiting_with, mirror};

#[test]
fn a_replaced_version_does_not_become_current_if_its_successor_is_omitted_or_skipped() {
    let host @ OwnStore(cluster, s3) = &start("obs --versioning");
    cluster.sh("bucket create --layout obs --space-quota 1MB s3v/target");
    let status = |path: &str| s3.call("GET", path, b"").status;
    let mut secret = Vec::new();
    for round in ["first", "later"] {
        let keys = ["secret", "large"].map(|it| format!("{round}-{it}"));
        let paths = keys.each_ref().map(|it| format!("/source/{it}"));
        let ids = paths.each_ref().map(|path| {
            call(s3, "PUT", path, "oldest");
            call(s3, "PUT", path, "outdated")
        });
        let put = s3.call_with_headers(("PUT", &paths[0], &[]), &CUSTOMER_KEY, b"current");
        secret.push(format!(
            "{}?versionId={}",
            paths[0],
            put.header("x-amz-version-id").unwrap()
        ));
        call(s3, "PUT", &paths[1], bytes(1, 2 * MIB));
        exiting_with(3, host, RUN);
        for (key, id) in keys.iter().zip(ids) {
            assert_eq!(status(&format!("/target/{key}")), 404, "{key}");
            assert_eq!(
                get(s3, &format!("/target/{key}?versionId={id}")),
                "outdated"
            );
        }
    }
    exiting_with(3, host, "run s3v/source s3://store/m");
    exiting_with(3, host, "restore s3://store/m s3v/restored");
    assert_eq!(
        ["/restored/first-secret", "/restored/first-large"].map(status),
        [404, 200]
    );

    cluster.sh("bucket clrquota s3v/target --space-quota");
    for version in secret {
        call(s3, "DELETE", &version, "");
    }
    mirror(host, RUN);
    assert_eq!(history(s3, "target"), history(s3, "source"));
}
