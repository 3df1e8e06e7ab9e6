//! Digests of XML bodies, and whole-object headers of multipart uploads.

use ozone_tests::s3::Response;

use super::{Pairs, Store, refused, store};

const DELETE: &[u8] = b"<Delete><Object><Key>doomed</Key></Object></Delete>";
const DELETE_MD5: &str = "/mLslOmKzUzVpbe/MU5glg==";
const DELETE_CRC32: &str = "HTpg1A==";
const TAGS: &[u8] = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
const TAGS_CRC32: &str = "5y4GWw==";

#[test]
fn an_xml_body_with_a_wrong_digest_has_no_effect() {
    let store = store("documents");
    store.put("doomed", b"then");
    let delete = |name, value| {
        let target = ("POST", "", &[("delete", "")][..]);
        store.call(target, &[(name, value)], DELETE)
    };
    let tag = |name, value| {
        let target = ("PUT", "doomed", &[("tagging", "")][..]);
        store.call(target, &[(name, value)], TAGS)
    };
    for (name, value) in [
        ("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="),
        ("x-amz-checksum-crc32", "AAAAAA=="),
        ("x-amz-checksum-sha1", "AAAAAAAAAAAAAAAAAAAAAAAAAAA="),
    ] {
        refused(&delete(name, value), 400, "BadDigest");
        refused(&tag(name, value), 400, "BadDigest");
    }
    refused(&delete("content-md5", "x"), 400, "InvalidDigest");
    store.assert_content("doomed", b"then");
    let head = store.call(("HEAD", "doomed", &[]), &[], b"");
    assert_eq!(head.header("x-amz-tagging-count"), None);
    let created = store.s3.call_with_headers(
        ("PUT", "/undocumented", &[]),
        &[("content-md5", DELETE_MD5)],
        b"",
    );
    refused(&created, 400, "BadDigest");
    assert_eq!(store.s3.call("HEAD", "/undocumented", b"").status, 404);

    assert_eq!(tag("x-amz-checksum-crc32", TAGS_CRC32).status, 200);
    let head = store.call(("HEAD", "doomed", &[]), &[], b"");
    assert_eq!(head.header("x-amz-tagging-count"), Some("1"));
    let right = [
        ("content-md5", DELETE_MD5),
        ("x-amz-checksum-crc32", DELETE_CRC32),
    ];
    let deleted = store.call(("POST", "", &[("delete", "")]), &right, DELETE);
    assert_eq!(deleted.element("Key"), "doomed", "{}", deleted.text);
    store.assert_absent("doomed");
}

/// An upload of one part, `hello`.
struct Upload<'a> {
    store: &'a Store,
    id: String,
    etag: String,
}

impl<'a> Upload<'a> {
    fn new(store: &'a Store) -> Self {
        let id = store.begin("key");
        let query = [("partNumber", "1"), ("uploadId", id.as_str())];
        let sum = [("x-amz-checksum-crc32", "NhCmhg==")];
        let part = store.call(("PUT", "key", &query), &sum, b"hello");
        let etag = part.header("etag").unwrap().replace('"', "");
        Self { store, id, etag }
    }

    /// Completes the upload with a part list that includes a checksum, as the AWS clients do.
    fn complete(&self, headers: Pairs<'_>) -> Response {
        let etag = &self.etag;
        let list = format!(
            "<CompleteMultipartUpload><Part><ETag>{etag}</ETag><ChecksumCRC32>NhCmhg==</ChecksumCRC32>\
             <PartNumber>1</PartNumber></Part></CompleteMultipartUpload>"
        );
        let query = [("uploadId", self.id.as_str())];
        let target = ("POST", "key", &query[..]);
        self.store.call(target, headers, list.as_bytes())
    }
}

#[test]
fn whole_object_multipart_headers_are_verified() {
    let store = store("whole");
    let upload = Upload::new(&store);
    let size = |size| upload.complete(&[("x-amz-mp-object-size", size)]);
    refused(&size("4"), 400, "InvalidRequest");
    let sum = upload.complete(&[("x-amz-checksum-crc32", "NhCmhg==")]);
    // The default type is composite.
    refused(&sum, 400, "BadDigest");
    let document = upload.complete(&[("content-md5", DELETE_MD5)]);
    refused(&document, 400, "BadDigest");
    store.assert_absent("key");
    let done = size("5");
    assert_eq!(done.status, 200, "{}", done.text);
    store.assert_content("key", b"hello");
    // Per-part checksums in the list are accepted.
    let again = Upload::new(&store).complete(&[]);
    assert_eq!(again.status, 200, "{}", again.text);
}
