//! Object stores, encryption and versions.

use ozone_tests::content::{bytes, files_containing};
use ozone_tests::s3::S3;

use ozone_tests::tree::{assert_same, capture};
use ozone_tests::{Cluster, ClusterOptions};

use super::MIB;
use crate::mirrors::{exiting_with, interrupt, mirror, script};

pub(super) const CUSTOMER_KEY: [(&str, &str); 3] = [
    ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
    (
        "x-amz-server-side-encryption-customer-key",
        "eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHg=",
    ),
    (
        "x-amz-server-side-encryption-customer-key-md5",
        "3I/h1kl+vSP1l12NKhxegQ==",
    ),
];
const RUN: &str = "run s3v/source s3v/target";

fn put(s3: &S3, path: &str, headers: &[(&str, &str)], body: &[u8]) {
    let response = s3.call_with_headers(("PUT", path, &[]), headers, body);
    assert_eq!(response.status, 200, "{}", response.text);
}

fn assert_same_objects(s3: &S3, keys: &[&str]) {
    for key in keys {
        let [source, target] =
            ["source", "target"].map(|bucket| s3.call("GET", &format!("/{bucket}/{key}"), b""));
        assert!(
            target.status == 200 && source.body == target.body,
            "{key}: {}",
            target.status
        );
        for name in [
            "last-modified",
            "x-amz-meta-colour",
            "x-amz-tagging-count",
            "x-amz-server-side-encryption",
        ] {
            assert_eq!(source.header(name), target.header(name), "{key}: {name}");
        }
    }
}

#[test]
fn objects_keep_their_metadata_and_omissions_are_reported_in_every_round() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (s3, secret) = (S3::of(&cluster, "root"), "a text that no disk may show");
    put(&s3, "/source", &[], b"");
    put(
        &s3,
        "/source/a",
        &[("x-amz-meta-colour", "red"), ("x-amz-tagging", "k=v")],
        b"first",
    );
    put(
        &s3,
        "/source/a/b",
        &[("x-amz-server-side-encryption", "AES256")],
        secret.repeat(3000).as_bytes(),
    );
    put(
        &s3,
        "/source/old",
        &[("x-amz-server-side-encryption", "AES256")],
        secret.as_bytes(),
    );
    put(&s3, "/source/large", &[], &bytes(1, 6 * MIB));
    put(&s3, "/source/customer", &CUSTOMER_KEY, b"unreadable");
    assert_eq!(exiting_with(3, &cluster, RUN)[0]["omitted"], 1);
    assert_same_objects(&s3, &["a", "a/b", "old", "large"]);
    assert_eq!(
        s3.call("HEAD", "/source/a", b"").header("etag"),
        s3.call("HEAD", "/target/a", b"").header("etag")
    );
    assert_eq!(files_containing(cluster.dir(), secret), [""; 0]);
    assert_eq!(s3.call("DELETE", "/target/a", b"").code(), "AccessDenied");

    let [source, target] = ["s3v/source", "s3v/target"].map(|it| cluster.mountpoint().join(it));
    script(&target, "cmp large ../source/large");
    script(
        &source,
        "mv old new; dd if=/dev/urandom of=large bs=1M seek=1 count=1 conv=notrunc",
    );
    put(&s3, "/source/a", &[], b"second");
    let round = exiting_with(3, &cluster, RUN).remove(0);
    assert!(
        round["omitted"] == 1 && round["bytes"].as_u64().unwrap() < 2 * MIB as u64,
        "{round}"
    );
    assert_same_objects(&s3, &["a", "new", "large"]);
    script(&target, "cmp large ../source/large");
    assert_eq!(
        s3.call("GET", "/target", b"").text.matches("<Key>").count(),
        4
    );

    let versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(
        s3.call_with_query("PUT", ("/source", &[("versioning", "")]), versioning)
            .status,
        200
    );
    mirror(&cluster, "failover s3v/target");
    put(&s3, "/target/a", &[], b"third");
    mirror(&cluster, "failback s3v/target s3v/source");
    assert_eq!(s3.call("GET", "/source/a", b"").body, b"third");
    assert_eq!(
        s3.call_with_query("GET", ("/source/a", &[("versionId", "null")]), b"")
            .body,
        b"second"
    );
    assert_eq!(exiting_with(3, &cluster, RUN)[0]["omitted"], 1);
    assert_eq!(s3.call("DELETE", "/source/customer", b"").status, 204);
    assert_eq!(
        exiting_with(3, &cluster, RUN)[0]["omitted"],
        1,
        "the version is still there"
    );
    assert_eq!(
        s3.call_with_query(
            "DELETE",
            ("/source/customer", &[("versionId", "null")]),
            b""
        )
        .status,
        204
    );
    assert_eq!(mirror(&cluster, RUN)["omitted"], 0);
}

#[test]
fn the_target_of_an_encrypted_bucket_is_encrypted_too() {
    let cluster = Cluster::start(ClusterOptions::default());
    cluster.succeed(&["admin", "encryption", "create", "team"]);
    for (volume, options) in [("gdpr", "-g"), ("named", "-k team -l OBJECT_STORE")] {
        cluster.sh(&format!("volume create {volume}"));
        cluster.sh(&format!("bucket create {options} {volume}/source"));
        let [source, target] =
            ["source", "target"].map(|it| cluster.mountpoint().join(volume).join(it));
        let line = format!("run {volume}/source {volume}/target");
        script(
            &source,
            "yes confidential | head -c 99000 >large; echo small >small",
        );
        mirror(&cluster, &line);
        let complete = capture(&source);
        script(&source, "mv large moved; rm small; seq 999 >new");
        interrupt(&cluster, &line, &target.join("new"));
        mirror(&cluster, &format!("failover {volume}/target"));
        assert_same(&complete, &capture(&target), volume);
        script(&target, "yes confidential | head -c 99000 >late; sync late");
    }
    assert_eq!(files_containing(cluster.dir(), "confidential"), [""; 0]);
}
