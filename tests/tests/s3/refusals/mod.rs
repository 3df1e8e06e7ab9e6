//! The gateway rejects unsupported requests without side effects, and verifies all digests and preconditions.

mod copies;
mod digests;
mod reads;

use std::sync::{Arc, Mutex, PoisonError, Weak};

use ozone_tests::s3::{Request, Response, S3};
use ozone_tests::{Cluster, ClusterOptions};
use time::OffsetDateTime;

pub(crate) struct Store {
    pub(crate) cluster: Cluster,
    pub(crate) s3: S3,
}

static SHARED: Mutex<Weak<Store>> = Mutex::new(Weak::new());

/// Creates a filesystem bucket in the shared cluster.
pub(crate) fn store(bucket: &str) -> Arc<Store> {
    let store = shared();
    let created = store.s3.call("PUT", &format!("/{bucket}"), b"");
    assert_eq!(created.status, 200, "{}", created.text);
    store
}

fn shared() -> Arc<Store> {
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(store) = shared.upgrade() {
        return store;
    }
    let cluster = Cluster::start(ClusterOptions::with_fso_buckets());
    let s3 = S3::of(&cluster, "bilbo");
    let store = Arc::new(Store { cluster, s3 });
    *shared = Arc::downgrade(&store);
    store
}

/// Names and values.
pub(crate) type Pairs<'a> = &'a [(&'a str, &'a str)];

impl Store {
    /// Signs and sends a request with a query and headers.
    pub(crate) fn call(
        &self,
        target: (&'static str, &str, Pairs<'_>),
        headers: Pairs<'_>,
        body: &[u8],
    ) -> Response {
        self.s3.call_with_headers(target, headers, body)
    }

    #[track_caller]
    pub(crate) fn put(&self, path: &str, body: &[u8]) {
        let response = self.s3.call("PUT", path, body);
        assert_eq!(response.status, 200, "{path}: {}", response.text);
    }

    #[track_caller]
    pub(crate) fn assert_content(&self, path: &str, body: &[u8]) {
        let response = self.s3.call("GET", path, b"");
        assert_eq!((response.status, &*response.body), (200, body), "{path}");
    }

    #[track_caller]
    pub(crate) fn assert_absent(&self, path: &str) {
        refused(&self.s3.call("GET", path, b""), 404, "NoSuchKey");
    }

    #[track_caller]
    pub(crate) fn sh(&self, words: &[&str]) {
        let output = self.cluster.ozone(&[&["sh"], words].concat());
        assert!(output.status.success(), "{words:?}: {output:?}");
    }

    /// Starts a multipart upload and returns its id.
    pub(crate) fn begin(&self, path: &str) -> String {
        let begun = self.call(("POST", path, &[("uploads", "")]), &[], b"");
        begun.element("UploadId").to_owned()
    }
}

#[track_caller]
pub(crate) fn refused(response: &Response, status: u16, code: &str) {
    let found = (response.status, response.code());
    assert_eq!(found, (status, code), "{}", response.text);
    assert!(!response.element("Message").is_empty(), "{}", response.text);
}

#[test]
fn unknown_query_parameters_are_refused_without_side_effects() {
    let store = store("parameters");
    let (bucket, key) = ("/parameters", "/parameters/key");
    store.put(key, b"then");
    for (method, path, query) in [
        ("PUT", key, &[("partNumber", "1")][..]),
        ("PUT", key, &[("uploadId", "zz")]),
        ("PUT", key, &[("torrent", "")]),
        ("PUT", key, &[("encryption", "")]),
        ("PUT", key, &[("append", ""), ("position", "0")]),
        ("PUT", key, &[("versionId", "abc")]),
        ("PUT", key, &[("renameObject", "")]),
        ("PUT", key, &[("x-amz-meta-a", "b")]),
        ("DELETE", key, &[("annotation", "")]),
        ("DELETE", key, &[("acl", "")]),
        ("GET", key, &[("annotation", ""), ("annotationName", "a")]),
        ("HEAD", key, &[("tagging", "")]),
        ("DELETE", bucket, &[("metadataConfiguration", "")]),
        ("GET", bucket, &[("inventory-table", "")]),
        ("PUT", bucket, &[("abac", "")]),
        ("POST", key, &[("append", "")]),
        ("PUT", bucket, &[("accelerate", "")]),
    ] {
        let response = store.call((method, path, query), &[], b"now");
        assert_eq!(
            response.status, 501,
            "{method} {query:?}: {}",
            response.text
        );
        if method != "HEAD" {
            refused(&response, 501, "NotImplemented");
        }
    }
    let response = store.call(("PUT", key, &[("append", "")]), &[], b"now");
    assert!(response.element("Message").contains("append"));
    store.assert_content(key, b"then");
    // Like AWS, the gateway ignores parameters that only annotate logs.
    let noted = store.call(("GET", key, &[("x-id", "GetObject")]), &[], b"");
    assert_eq!(noted.body, b"then");
    let forger = S3 {
        secret: "0".repeat(64),
        ..store.s3.clone()
    };
    let forged = forger.call_with_query("PUT", (key, &[("append", "")]), b"now");
    refused(&forged, 403, "SignatureDoesNotMatch");
}

#[test]
fn unsupported_headers_are_refused_without_side_effects() {
    let store = store("unsupported");
    store.put("/unsupported/key", b"then");
    let copy = ("x-amz-copy-source", "/unsupported/key");
    for header in [
        ("x-amz-write-offset-bytes", "4"),
        ("x-amz-object-lock-event-hold", "ON"),
        ("x-amz-if-future", "on"),
        ("x-amz-copy-source-range", "bytes=0-1"),
        ("if-unmodified-since", "Thu, 01 Jan 2026 00:00:00 GMT"),
        ("if-match", ""),
        ("content-range", "bytes 1-3/4"),
        ("x-amz-website-redirect-location", "/elsewhere"),
        ("x-amz-checksum-md5", "XUFAKrxLKna5cZ2REBfFkg=="),
        ("x-amz-checksum-xxhash64", "AAAAAAAAAAA="),
        ("x-amz-sdk-checksum-algorithm", "BLAKE"),
    ] {
        for path in ["/unsupported/key", "/unsupported/new"] {
            let response = store.call(("PUT", path, &[]), &[header], b"now");
            refused(&response, 501, "NotImplemented");
        }
        let response = store.call(("PUT", "/unsupported/new", &[]), &[copy, header], b"");
        refused(&response, 501, "NotImplemented");
        let begun = store.call(
            ("POST", "/unsupported/new", &[("uploads", "")]),
            &[header],
            b"",
        );
        refused(&begun, 501, "NotImplemented");
    }
    let open = store.call(
        ("PUT", "/opened", &[]),
        &[("x-amz-acl", "no-such-acl")],
        b"",
    );
    refused(&open, 400, "InvalidArgument");
    assert_eq!(store.s3.call("HEAD", "/opened", b"").status, 404);
    let private = store.call(
        ("PUT", "/unsupported/own", &[]),
        &[("x-amz-acl", "private"), ("x-amz-remark", "ignored")],
        b"x",
    );
    assert_eq!(private.status, 200, "{}", private.text);
    store.assert_content("/unsupported/key", b"then");
    store.assert_absent("/unsupported/new");
}

#[test]
fn a_delete_with_an_unsupported_precondition_deletes_nothing() {
    let store = store("deletions");
    store.put("/deletions/key", b"then");
    for header in [
        ("x-amz-if-match-size", "4"),
        ("if-none-match", "*"),
        (
            "x-amz-if-match-last-modified-time",
            "Thu, 01 Jan 2026 00:00:00 GMT",
        ),
    ] {
        let response = store.call(("DELETE", "/deletions/key", &[]), &[header], b"");
        refused(&response, 501, "NotImplemented");
    }
    for condition in [
        "<Size>3</Size>",
        "<LastModifiedTime>Thu, 01 Jan 2026 00:00:00 GMT</LastModifiedTime>",
    ] {
        let body = format!("<Delete><Object><Key>key</Key>{condition}</Object></Delete>");
        let response = store.call(
            ("POST", "/deletions", &[("delete", "")]),
            &[],
            body.as_bytes(),
        );
        assert_eq!(response.status, 200, "{}", response.text);
        assert_eq!(response.code(), "NotImplemented", "{}", response.text);
    }
    let other = b"<Delete><Object><Key>key</Key><ETag>abc</ETag></Object></Delete>";
    let response = store.call(("POST", "/deletions", &[("delete", "")]), &[], other);
    assert_eq!(response.code(), "PreconditionFailed", "{}", response.text);
    store.assert_content("/deletions/key", b"then");
}

#[test]
fn s3_does_not_delete_hidden_symlinks() {
    let store = store("links");
    let root = store.cluster.mountpoint().join("s3v/links");
    std::os::unix::fs::symlink("nowhere", root.join("ln")).unwrap();
    store.assert_absent("/links/ln");
    store.assert_absent("/links/ln/");
    assert_eq!(store.s3.call("DELETE", "/links/ln", b"").status, 204);
    assert!(root.join("ln").is_symlink());
}

#[test]
fn a_page_size_of_zero_returns_an_empty_final_page() {
    let store = store("pages");
    let id = store.begin("/pages/key");
    let part = [("partNumber", "1"), ("uploadId", id.as_str())];
    let put = store.call(("PUT", "/pages/key", &part), &[], b"part");
    assert_eq!(put.status, 200, "{}", put.text);
    let none = [("max-parts", "0"), ("uploadId", id.as_str())];
    let parts = store.call(("GET", "/pages/key", &none), &[], b"");
    let uploads = store.call(
        ("GET", "/pages", &[("uploads", ""), ("max-uploads", "0")]),
        &[],
        b"",
    );
    for page in [parts, uploads] {
        assert_eq!(page.element("IsTruncated"), "false", "{}", page.text);
        assert!(!page.text.contains("<Part>") && !page.text.contains("<Upload>"));
    }
}

#[test]
fn errors_have_a_code_and_a_message() {
    let store = store("errors");
    let broken = store.call(("POST", "/errors", &[("delete", "")]), &[], b"<Delete>");
    refused(&broken, 400, "MalformedXML");
    let nothing = store.call(("POST", "/errors", &[("delete", "")]), &[], b"");
    assert!(!nothing.element("Message").is_empty(), "{}", nothing.text);
    let tagged = store.call(
        ("PUT", "/errors/key", &[]),
        &[("x-amz-tagging", "a=%01")],
        b"x",
    );
    refused(&tagged, 400, "InvalidTag");
    store.assert_absent("/errors/key");
}

#[test]
fn headers_in_a_presigned_query_are_honoured() {
    let store = store("signed");
    let presigned = |path: &str, name: &str, value: &str| {
        let mut request = Request {
            method: "PUT",
            path: path.to_owned(),
            query: vec![(name.to_owned(), value.to_owned())],
            body: b"hello".to_vec(),
            ..Request::default()
        };
        store
            .s3
            .presign_at(&mut request, 60, OffsetDateTime::now_utc());
        store.s3.send(&request)
    };
    assert_eq!(
        presigned("/signed/key", "x-amz-meta-colour", "green").status,
        200
    );
    let head = store.s3.call("HEAD", "/signed/key", b"");
    assert_eq!(head.header("x-amz-meta-colour"), Some("green"));
    let right = presigned("/signed/summed", "x-amz-checksum-crc32", "NhCmhg==");
    assert_eq!(right.status, 200, "{}", right.text);
    // The JavaScript SDK presigns the checksum of an empty body, because it does not know the content yet.
    let empty = presigned("/signed/empty", "x-amz-checksum-crc32", "AAAAAA==");
    assert_eq!(empty.status, 200, "{}", empty.text);
    store.assert_content("/signed/empty", b"hello");
    let wrong = presigned("/signed/wrong", "x-amz-checksum-crc32", "AAAAAQ==");
    refused(&wrong, 400, "BadDigest");
    refused(
        &presigned("/signed/wrong", "X-Amz-Write-Offset-Bytes", "4"),
        501,
        "NotImplemented",
    );
    store.assert_absent("/signed/wrong");
}
