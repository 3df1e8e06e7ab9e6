//! The names and digests that a listing must not reveal.

use ozone_tests::ClusterOptions;

use super::{ADMIN, Login, OTHER, OWNER, Secure, Signed};

/// The MD5 of `4711`.
const DIGEST: &str = "b52340b4de4566b804c9880aa0b4af5f";
const CUSTOMER_KEY: &str = "x-amz-server-side-encryption-customer-algorithm: AES256\
    |x-amz-server-side-encryption-customer-key: a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=\
    |x-amz-server-side-encryption-customer-key-md5: mT2HRsMGJ5IX5C+0rreZ8Q==";

/// Creates the buckets `tree` and `flat` of root, which are open to all users. Returns their unique names.
fn create_buckets(secure: &Secure) -> [String; 2] {
    let [tree, flat] = ["tree", "flat"].map(|it| secure.cluster.unique(it));
    secure.cluster.bucket("s3v", &tree);
    secure.ok(
        ADMIN,
        &format!("sh bucket create s3v/{flat} --layout OBJECT_STORE"),
    );
    assert!(secure.may_in_mount(ADMIN, &format!("chmod 1777 s3v/{tree} s3v/{flat}")));
    [tree, flat]
}

/// Borrows a cluster, and returns it with the names of [two new buckets](create_buckets).
pub(super) fn shared_buckets() -> (Secure, [String; 2]) {
    let secure = Secure::shared_with(ClusterOptions::single_replica(), Login::Name);
    let buckets = create_buckets(&secure);
    (secure, buckets)
}

/// Starts a cluster with [`tree` and `flat`](create_buckets), for a test that changes more than its buckets.
pub(crate) fn own_buckets() -> Secure {
    let secure = Secure::start_with(ClusterOptions::single_replica(), Login::Name);
    create_buckets(&secure);
    assert!(secure.may_in_mount(ADMIN, "chmod 1777 s3v"));
    secure
}

#[test]
fn uploads_in_a_private_directory_are_listed_only_for_its_users() {
    let (secure, [tree, flat]) = shared_buckets();
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    for bucket in [&tree, &flat] {
        assert!(secure.may_in_mount(
            OWNER,
            &format!("cd s3v/{bucket} && mkdir -m 711 own && mkdir -m 755 own/open")
        ));
        for key in ["own/a", "own/new/b", "own/open/c", "shown"] {
            assert_eq!(
                owner
                    .signed(&format!("POST /{bucket}/{key}?uploads"))
                    .status,
                200
            );
        }
        let list = format!("GET /{bucket}?uploads&max-uploads=1");
        assert_eq!(owner.signed(&list).element("Key"), "own/a");
        let seen = other.signed(&list);
        assert_eq!(seen.element("Key"), "shown");
        assert!(!seen.text.contains("own/"), "{seen:?}");
    }
}

#[test]
fn the_etag_under_a_named_or_a_customers_key_is_no_digest_but_serves_in_conditions() {
    let (secure, [tree, flat]) = shared_buckets();
    let (owner, other) = (secure.s3(OWNER), secure.s3(OTHER));
    for (bucket, keys, read_keys) in [
        (&tree, CUSTOMER_KEY, CUSTOMER_KEY),
        (&flat, "x-amz-server-side-encryption: aws:kms", ""),
    ] {
        let put =
            |condition: &str| owner.signed(&format!("PUT /{bucket}/pin|{keys}|{condition}|4711"));
        let stored = put("");
        let etag = stored.header("etag").unwrap();
        secure.ok(ADMIN, &format!("sh snapshot create s3v/{bucket} first"));
        for query in ["list-type=2", "versions", "prefix=.snapshot/first/"] {
            let listed = other.signed(&format!("GET /{bucket}?{query}")).text;
            assert!(
                listed.contains(etag.trim_matches('"')) && !listed.contains(DIGEST),
                "{listed}"
            );
        }
        assert!(
            !secure
                .ok(OTHER, &format!("sh key list s3v/{bucket}"))
                .contains(DIGEST)
        );
        assert_eq!(
            owner
                .signed(&format!("GET /{bucket}/pin|{read_keys}|if-match: {etag}"))
                .body,
            b"4711"
        );
        assert_eq!(put(&format!("if-match: \"{DIGEST}\"")).status, 412);
        assert_eq!(put(&format!("if-match: {etag}")).status, 200);

        let begun = owner.signed(&format!("POST /{bucket}/parts?uploads|{keys}"));
        let upload = format!("/{bucket}/parts?uploadId={}", begun.element("UploadId"));
        let part = owner.signed(&format!("PUT {upload}&partNumber=1|{read_keys}|4711"));
        let parts = format!(
            "<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>",
            part.header("etag").unwrap()
        );
        let completed = owner.signed(&format!(
            "POST {upload}|<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"
        ));
        let listed = other.signed(&format!("GET /{bucket}?prefix=parts"));
        assert_eq!(completed.element("ETag"), listed.element("ETag"));
        assert!(listed.element("ETag").contains("-1"), "{listed:?}");
    }
    let plain = owner.signed(&format!(
        "PUT /{flat}/pin|x-amz-server-side-encryption: AES256|4711"
    ));
    assert!(plain.header("etag").unwrap().contains(DIGEST));
}
