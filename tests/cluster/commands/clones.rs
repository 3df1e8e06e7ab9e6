//! `ozone sh bucket clone`.

use ozone_tests::Cluster;
use ozone_tests::s3::S3;

#[test]
fn a_clone_of_objects_keeps_tags_etags_and_encryption_but_no_locks_and_no_old_versions() {
    let cluster = Cluster::shared();
    let [secret, clone, gdpr] = ["secret", "clone", "gdpr"].map(|name| cluster.unique(name));
    let (s3, large) = (S3::of(&cluster, "root"), "text".repeat(100_000));
    cluster.succeed(&["admin", "encryption", "create", &secret]);
    for (name, option) in [("plain", ""), ("locked", " --object-lock")] {
        let (is_locked, name) = (name == "locked", cluster.unique(name));
        cluster.sh(&format!(
            "bucket create --layout obs --bucketkey {secret} s3v/{name}{option}"
        ));
        s3.call("PUT", &format!("/{name}/a"), b"replaced");
        let keys = [("a", "small"), ("a/b", &large)].map(|(key, text)| {
            // Under a named key, the ETag is no digest, and belongs to one object.
            let kind = if key == "a" { "AES256" } else { "aws:kms" };
            let put = s3.call_with_headers(
                ("PUT", &format!("/{name}/{key}"), &[]),
                &[
                    ("x-amz-tagging", "k=v"),
                    ("x-amz-server-side-encryption", kind),
                ],
                text.as_bytes(),
            );
            (key, text, put)
        });
        if is_locked {
            cluster.sh(&format!("key lock s3v/{name}/a --legal-hold on"));
        }
        cluster.sh(&format!("snapshot create s3v/{name} base"));
        cluster.sh(&format!("bucket clone s3v/{name} base s3v/{clone}"));
        for (key, text, put) in keys {
            let got = s3.call("GET", &format!("/{clone}/{key}"), b"");
            assert!(
                got.text.ends_with(&format!("\r\n\r\n{text}")),
                "{name}/{key}: {}",
                got.status
            );
            assert_eq!(got.header("etag") == put.header("etag"), key == "a");
            assert_eq!(got.header("x-amz-tagging-count"), Some("1"));
        }
        let versions = s3.call_with_query("GET", (&format!("/{clone}"), &[("versions", "")]), b"");
        assert_eq!(versions.text.matches("<Version>").count(), 2);
        let new = s3.call("PUT", &format!("/{clone}/new"), b"new");
        assert!(new.header("x-amz-server-side-encryption").is_some());
        assert_eq!(new.header("x-amz-version-id").is_some(), is_locked);
        cluster.sh(&format!("bucket delete -r -y s3v/{clone}"));
    }
    cluster.sh(&format!("bucket create --enforcegdpr s3v/{gdpr}"));
    cluster.sh(&format!("snapshot create s3v/{gdpr} base"));
    assert!(
        cluster
            .sh_refused(&format!("bucket clone s3v/{gdpr} base s3v/{clone}"))
            .contains("GDPR")
    );
}
