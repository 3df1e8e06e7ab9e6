//! Versions and protections that a mirror or an import cannot carry.

use ozone_tests::content::bytes;

use super::objects::CUSTOMER_KEY;
use super::protections::{HOLD, RUN, call, get, history, set_policy, start};
use super::store_objects::OwnStore;
use super::{MIB, assert_refused, exiting_with, mirror};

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

#[test]
fn an_import_refuses_to_drop_a_protection_unless_it_is_waived() {
    let host @ OwnStore(cluster, s3) = &start("obs --object-lock");
    let headers = [
        ("x-amz-server-side-encryption", "AES256"),
        ("x-amz-meta-mtime", "7"),
    ];
    s3.call_with_headers(("PUT", "/source/key", &[]), &headers, b"text");
    call(s3, "PUT", "/source/key?legal-hold", HOLD);
    set_policy(s3, "source", &[("Deny", "payroll")]);

    let import = "import s3://source s3v/target";
    assert_refused(host, import, "--waive policy,versions,locks");
    assert_refused(
        host,
        &format!("{import} --waive policy,versions"),
        "--waive locks",
    );
    assert_eq!(s3.call("HEAD", "/target", b"").status, 404);
    let import = format!("{import} --waive policy,versions,locks");
    assert_refused(host, &import, "--waive encryption");
    assert_eq!(s3.call("HEAD", "/target/key", b"").status, 404);
    mirror(host, &format!("{import},encryption"));
    assert_eq!(get(s3, "/target/key"), "text");

    let [old, new] = ["/source/key", "/target/key"].map(|it| s3.call("HEAD", it, b""));
    assert_eq!(old.header("last-modified"), new.header("last-modified"));
    let file = cluster.mountpoint().join("s3v/target/key");
    assert_eq!(
        std::os::unix::fs::MetadataExt::mtime(&file.metadata().unwrap()),
        7
    );

    let rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
        </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    call(s3, "PUT", "/store?encryption", rule);
    mirror(host, &import.replace("target", "store"));
    assert_eq!(
        s3.call("HEAD", "/store/key", b"").header(headers[0].0),
        Some("AES256")
    );
}
