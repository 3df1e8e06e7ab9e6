//! Lifecycle rules in both layouts.

use std::fs;
use std::time::Duration;

use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn rules_keep_the_marker_of_a_directory_while_it_has_keys() {
    let sets = [
        "ozone.lifecycle.day=100ms",
        "ozone.lifecycle.service.interval=200ms",
    ];
    let cluster = Cluster::start(ClusterOptions {
        sets: sets.map(String::from).to_vec(),
        ..Default::default()
    });
    let s3 = S3::of(&cluster, "root");
    assert_eq!(s3.call("PUT", "/flat", b"").status, 200);
    fs::create_dir(cluster.mountpoint().join("s3v/flat/dir")).unwrap();
    assert_eq!(s3.call("PUT", "/flat/dir/key", b"text").status, 200);
    assert_eq!(s3.call("PUT", "/flat/later", b"").status, 200);
    let rule = "<LifecycleConfiguration><Rule><ID>empty</ID><Status>Enabled</Status>\
        <Filter><ObjectSizeLessThan>2</ObjectSizeLessThan></Filter>\
        <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
    let set = s3.call_with_query("PUT", ("/flat", &[("lifecycle", "")]), rule.as_bytes());
    assert_eq!(set.status, 200, "{}", set.text);
    let await_expiry = |path: &str| {
        wait_for(TIMEOUT, || match s3.call("HEAD", path, b"").status {
            404 => Ok(()),
            status => Err(format!("{path}: {status}")),
        })
    };
    // The marker is older than this key, and the scan reaches it first.
    await_expiry("/flat/later");
    assert_eq!(s3.call("HEAD", "/flat/dir/", b"").status, 200);
    assert_eq!(s3.call("DELETE", "/flat/dir/key", b"").status, 204);
    await_expiry("/flat/dir/");
}
