//! The gateway rejects unsupported requests without side effects, and verifies all digests and preconditions.

mod copies;
mod digests;
mod reads;

use ozone_tests::s3::{Request, Response, S3};
use ozone_tests::{Cluster, ClusterOptions};
use time::OffsetDateTime;

/// A bucket on a shared cluster. The methods take its keys, and the empty key for the bucket itself.
pub(crate) struct Store {
    pub(crate) cluster: Cluster,
    pub(crate) s3: S3,
    pub(crate) bucket: String,
}

/// Creates a filesystem bucket.
pub(crate) fn store(name: &str) -> Store {
    let store = Store::without_bucket(name);
    store.put("", b"");
    store
}

/// Names and values.
pub(crate) type Pairs<'a> = &'a [(&'a str, &'a str)];

impl Store {
    /// Leaves the creation of the bucket to the test.
    pub(crate) fn without_bucket(name: &str) -> Self {
        let cluster = Cluster::shared_with(ClusterOptions::with_fso_buckets());
        Self {
            s3: S3::of(&cluster, &cluster.unique("bilbo")),
            bucket: cluster.unique(name),
            cluster,
        }
    }

    /// Returns the path of a key in a request.
    pub(crate) fn path(&self, key: &str) -> String {
        match key {
            "" => format!("/{}", self.bucket),
            _ => format!("/{}/{key}", self.bucket),
        }
    }

    /// Signs and sends a request with a query and headers.
    pub(crate) fn call(
        &self,
        (method, key, query): (&'static str, &str, Pairs<'_>),
        headers: Pairs<'_>,
        body: &[u8],
    ) -> Response {
        let target = (method, &*self.path(key), query);
        self.s3.call_with_headers(target, headers, body)
    }

    #[track_caller]
    pub(crate) fn put(&self, key: &str, body: &[u8]) {
        let response = self.s3.call("PUT", &self.path(key), body);
        assert_eq!(response.status, 200, "{key}: {}", response.text);
    }

    #[track_caller]
    pub(crate) fn assert_content(&self, key: &str, body: &[u8]) {
        let response = self.s3.call("GET", &self.path(key), b"");
        assert_eq!((response.status, &*response.body), (200, body), "{key}");
    }

    #[track_caller]
    pub(crate) fn assert_absent(&self, key: &str) {
        refused(&self.s3.call("GET", &self.path(key), b""), 404, "NoSuchKey");
    }

    #[track_caller]
    pub(crate) fn sh(&self, words: &[&str]) {
        let output = self.cluster.ozone(&[&["sh"], words].concat());
        assert!(output.status.success(), "{words:?}: {output:?}");
    }

    /// Starts a multipart upload and returns its id.
    pub(crate) fn begin(&self, key: &str) -> String {
        let begun = self.call(("POST", key, &[("uploads", "")]), &[], b"");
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
    let (bucket, key) = ("", "key");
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
    let forged = forger.call_with_query("PUT", (&store.path(key), &[("append", "")]), b"now");
    refused(&forged, 403, "SignatureDoesNotMatch");
}

#[test]
fn unsupported_headers_are_refused_without_side_effects() {
    let store = store("unsupported");
    store.put("key", b"then");
    let source = store.path("key");
    let copy = ("x-amz-copy-source", source.as_str());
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
        for path in ["key", "new"] {
            let response = store.call(("PUT", path, &[]), &[header], b"now");
            refused(&response, 501, "NotImplemented");
        }
        let response = store.call(("PUT", "new", &[]), &[copy, header], b"");
        refused(&response, 501, "NotImplemented");
        let begun = store.call(("POST", "new", &[("uploads", "")]), &[header], b"");
        refused(&begun, 501, "NotImplemented");
    }
    let open = store.s3.call_with_headers(
        ("PUT", "/opened", &[]),
        &[("x-amz-acl", "no-such-acl")],
        b"",
    );
    refused(&open, 400, "InvalidArgument");
    assert_eq!(store.s3.call("HEAD", "/opened", b"").status, 404);
    let private = store.call(
        ("PUT", "own", &[]),
        &[("x-amz-acl", "private"), ("x-amz-remark", "ignored")],
        b"x",
    );
    assert_eq!(private.status, 200, "{}", private.text);
    store.assert_content("key", b"then");
    store.assert_absent("new");
}

#[test]
fn a_delete_with_an_unsupported_precondition_deletes_nothing() {
    let store = store("deletions");
    store.put("key", b"then");
    for header in [
        ("x-amz-if-match-size", "4"),
        ("if-none-match", "*"),
        (
            "x-amz-if-match-last-modified-time",
            "Thu, 01 Jan 2026 00:00:00 GMT",
        ),
    ] {
        let response = store.call(("DELETE", "key", &[]), &[header], b"");
        refused(&response, 501, "NotImplemented");
    }
    for condition in [
        "<Size>3</Size>",
        "<LastModifiedTime>Thu, 01 Jan 2026 00:00:00 GMT</LastModifiedTime>",
    ] {
        let body = format!("<Delete><Object><Key>key</Key>{condition}</Object></Delete>");
        let response = store.call(("POST", "", &[("delete", "")]), &[], body.as_bytes());
        assert_eq!(response.status, 200, "{}", response.text);
        assert_eq!(response.code(), "NotImplemented", "{}", response.text);
    }
    let other = b"<Delete><Object><Key>key</Key><ETag>abc</ETag></Object></Delete>";
    let response = store.call(("POST", "", &[("delete", "")]), &[], other);
    assert_eq!(response.code(), "PreconditionFailed", "{}", response.text);
    store.assert_content("key", b"then");
}

#[test]
fn a_copy_of_a_tree_fails_on_exactly_its_links_and_special_files() {
    let store = store("links");
    let root = store.cluster.mountpoint().join("s3v").join(&store.bucket);
    store.put("file", b"text");
    std::os::unix::fs::symlink("file", root.join("link")).unwrap();
    nix::unistd::mkfifo(&root.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();

    let (copy, url) = (
        tempfile::tempdir().unwrap(),
        format!("s3://{}", store.bucket),
    );
    let mut sync = store.s3.aws_command();
    let output = sync
        .args(["s3", "sync", &url])
        .arg(copy.path())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{errors}");
    assert_eq!(
        errors.matches("symbolic link or a special file").count(),
        2,
        "{errors}"
    );
    assert_eq!(std::fs::read_dir(copy.path()).unwrap().count(), 1);
    let line = [
        "fs",
        "-get",
        &format!("/s3v/{}", store.bucket),
        &format!("{}/fs", copy.path().display()),
    ];
    assert!(!store.cluster.ozone(&line).status.success());
    assert_eq!(
        std::fs::read_dir(copy.path().join("fs")).unwrap().count(),
        1
    );

    for (key, size) in [("link", "4"), ("pipe", "1")] {
        assert_eq!(
            store
                .call(("GET", "", &[("prefix", key)]), &[], b"")
                .element("Size"),
            size
        );
        let head = store.call(("HEAD", key, &[]), &[], b"");
        assert!(
            head.text.contains(&format!("content-length: {size}\r")),
            "{}",
            head.text
        );
        refused(
            &store.call(("GET", key, &[]), &[], b""),
            400,
            "InvalidRequest",
        );
        let source = format!("{}/{key}", store.bucket);
        let copied = store.call(("PUT", "copy", &[]), &[("x-amz-copy-source", &source)], b"");
        refused(&copied, 400, "InvalidRequest");
        store.assert_absent(&format!("{key}/"));
    }
    assert_eq!(store.call(("DELETE", "link", &[]), &[], b"").status, 204);
    assert!(!root.join("link").is_symlink());
    store.assert_content("file", b"text");
    store.s3.aws(&["s3", "rb", "--force", &url]);
}

#[test]
fn a_page_size_of_zero_returns_an_empty_final_page() {
    let store = store("pages");
    let id = store.begin("key");
    let part = [("partNumber", "1"), ("uploadId", id.as_str())];
    let put = store.call(("PUT", "key", &part), &[], b"part");
    assert_eq!(put.status, 200, "{}", put.text);
    let none = [("max-parts", "0"), ("uploadId", id.as_str())];
    let parts = store.call(("GET", "key", &none), &[], b"");
    let uploads = store.call(
        ("GET", "", &[("uploads", ""), ("max-uploads", "0")]),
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
    let broken = store.call(("POST", "", &[("delete", "")]), &[], b"<Delete>");
    refused(&broken, 400, "MalformedXML");
    let nothing = store.call(("POST", "", &[("delete", "")]), &[], b"");
    assert!(!nothing.element("Message").is_empty(), "{}", nothing.text);
    let tagged = store.call(("PUT", "key", &[]), &[("x-amz-tagging", "a=%01")], b"x");
    refused(&tagged, 400, "InvalidTag");
    store.assert_absent("key");
}

#[test]
fn headers_in_a_presigned_query_are_honoured() {
    let store = store("signed");
    let presigned = |key: &str, name: &str, value: &str| {
        let mut request = Request {
            method: "PUT",
            path: store.path(key),
            query: vec![(name.to_owned(), value.to_owned())],
            body: b"hello".to_vec(),
            ..Request::default()
        };
        store
            .s3
            .presign_at(&mut request, 60, OffsetDateTime::now_utc());
        store.s3.send(&request)
    };
    assert_eq!(presigned("key", "x-amz-meta-colour", "green").status, 200);
    let head = store.call(("HEAD", "key", &[]), &[], b"");
    assert_eq!(head.header("x-amz-meta-colour"), Some("green"));
    let right = presigned("summed", "x-amz-checksum-crc32", "NhCmhg==");
    assert_eq!(right.status, 200, "{}", right.text);
    // The JavaScript SDK presigns the checksum of an empty body, because it does not know the content yet.
    let empty = presigned("empty", "x-amz-checksum-crc32", "AAAAAA==");
    assert_eq!(empty.status, 200, "{}", empty.text);
    store.assert_content("empty", b"hello");
    let wrong = presigned("wrong", "x-amz-checksum-crc32", "AAAAAQ==");
    refused(&wrong, 400, "BadDigest");
    refused(
        &presigned("wrong", "X-Amz-Write-Offset-Bytes", "4"),
        501,
        "NotImplemented",
    );
    store.assert_absent("wrong");
}
