//! HTTP range requests and conditional reads.

use ozone_tests::s3::Response;

use super::{Pairs, Store, refused, store};

fn read(store: &Store, method: &'static str, key: &str, headers: Pairs<'_>) -> Response {
    store.call((method, key, &[]), headers, b"")
}

#[test]
fn any_range_of_an_empty_object_is_unsatisfiable() {
    let store = store("empty");
    store.put("key", b"");
    store.put("dir/", b"");
    for key in ["key", "dir/"] {
        for range in ["bytes=-5", "bytes=0-", "bytes=0-0"] {
            let got = read(&store, "GET", key, &[("range", range)]);
            refused(&got, 416, "InvalidRange");
            let head = read(&store, "HEAD", key, &[("range", range)]);
            assert_eq!(head.status, 416, "{key} {range}");
        }
        assert_eq!(read(&store, "GET", key, &[]).status, 200);
    }
}

#[test]
fn valid_ranges_are_served_and_malformed_ranges_are_ignored() {
    let store = store("ranges");
    store.put("key", b"0123456789");
    for range in ["bytes=5-2", "bytes=0-1,3-4", "items=0-1", "bytes=abc"] {
        let got = read(&store, "GET", "key", &[("range", range)]);
        assert_eq!(
            (got.status, &*got.body),
            (200, &b"0123456789"[..]),
            "{range}"
        );
        assert_eq!(got.header("content-range"), None, "{range}");
    }
    for (range, bytes, content_range) in [
        ("bytes=2-4", &b"234"[..], "bytes 2-4/10"),
        ("bytes=-3", b"789", "bytes 7-9/10"),
        ("bytes=8-99", b"89", "bytes 8-9/10"),
    ] {
        let got = read(&store, "GET", "key", &[("range", range)]);
        assert_eq!((got.status, &*got.body), (206, bytes), "{range}");
        let head = read(&store, "HEAD", "key", &[("range", range)]);
        for response in [&got, &head] {
            assert_eq!(response.status, 206, "{range}");
            assert_eq!(response.header("content-range"), Some(content_range));
            let length = bytes.len().to_string();
            assert_eq!(response.header("content-length"), Some(&*length));
        }
    }
    let beyond = read(&store, "GET", "key", &[("range", "bytes=10-")]);
    refused(&beyond, 416, "InvalidRange");
    let etag = etag_of(&store);
    for (of, status) in [(etag.as_str(), 206), ("\"abc\"", 200), ("garbage", 200)] {
        let headers = [("range", "bytes=0-1"), ("if-range", of)];
        assert_eq!(read(&store, "GET", "key", &headers).status, status);
    }
}

fn etag_of(store: &Store) -> String {
    let head = read(store, "HEAD", "key", &[]);
    head.header("etag").unwrap().to_owned()
}

#[test]
fn preconditions_accept_etag_lists_and_ignore_invalid_dates() {
    let store = store("weighed");
    store.put("key", b"hello");
    let of = |name, value| read(&store, "GET", "key", &[(name, value)]).status;
    // MD5 of "hello".
    let list = "\"abc\", \"5d41402abc4b2a76b9719d911017c592\"";
    assert_eq!(of("if-match", list), 200);
    assert_eq!(of("if-match", "\"abc\", \"abd\""), 412);
    assert_eq!(of("if-none-match", list), 304);
    assert_eq!(of("if-none-match", "\"abc\",W/\"abd\""), 200);
    assert_eq!(of("if-modified-since", "garbage"), 200);
    assert_eq!(of("if-unmodified-since", "garbage"), 200);
    assert_eq!(
        of("if-unmodified-since", "Thu, 01 Jan 2015 00:00:00 GMT"),
        412
    );
}

#[test]
fn head_returns_the_same_headers_as_get() {
    let store = store("headers");
    let headers = [
        ("content-type", "text/plain"),
        ("cache-control", "max-age=3"),
        ("expires", "Thu, 01 Jan 2026 00:00:00 GMT"),
        ("x-amz-meta-colour", "=?UTF-8?B?Z3LDvG4=?="),
        ("x-amz-tagging", "a=b"),
    ];
    let put = store.call(("PUT", "key", &[]), &headers, b"hello");
    assert_eq!(put.status, 200, "{}", put.text);
    let replaced = [("response-content-type", "a/b")];
    for method in ["GET", "HEAD"] {
        let response = read(&store, method, "key", &[]);
        for (name, value) in &headers[..4] {
            assert_eq!(response.header(name), Some(*value), "{method}");
        }
        assert_eq!(response.header("content-length"), Some("5"));
        assert_eq!(response.header("x-amz-tagging-count"), Some("1"));
        assert!(response.header("last-modified").unwrap().ends_with(" GMT"));
        let response = store.call((method, "key", &replaced), &[], b"");
        assert_eq!(response.header("content-type"), Some("a/b"), "{method}");
    }
}
