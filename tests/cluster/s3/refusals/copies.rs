//! CopyObject: destination preconditions, trailing slashes, and snapshots.

use super::{Store, refused, store};

#[test]
fn a_copy_honours_destination_preconditions() {
    let store = store("conditions");
    store.put("source", b"new");
    store.put("key", b"then");
    let copy = |to: &str, name: &str, value: &str| {
        let headers = [("x-amz-copy-source", &*store.path("source")), (name, value)];
        store.call(("PUT", to, &[]), &headers, b"")
    };
    let (key, none) = ("key", "none");
    refused(&copy(key, "if-none-match", "*"), 412, "PreconditionFailed");
    refused(&copy(key, "if-match", "\"abc\""), 412, "PreconditionFailed");
    refused(&copy(none, "if-match", "*"), 404, "NoSuchKey");
    store.assert_content(key, b"then");
    store.assert_absent(none);
    assert_eq!(copy(none, "if-none-match", "*").status, 200);
    store.assert_content(none, b"new");
    let head = store.call(("HEAD", key, &[]), &[], b"");
    assert_eq!(
        copy(key, "if-match", head.header("etag").unwrap()).status,
        200
    );
    store.assert_content(key, b"new");
}

#[test]
fn a_plus_in_a_copy_source_is_a_space() {
    let store = store("plus");
    store.put("a%20b", b"space");
    store.put("a%2Bb", b"plus");
    for (source, content) in [("a+b", "space"), ("a%2Bb", "plus")] {
        let from = [("x-amz-copy-source", &*store.path(source))];
        let copied = store.call(("PUT", "copy", &[]), &from, b"");
        assert_eq!(copied.status, 200, "{}", copied.text);
        store.assert_content("copy", content.as_bytes());
    }
}

#[test]
fn a_file_cannot_be_copied_to_a_directory_key() {
    let store = store("slashes");
    store.put("source", b"new");
    store.put("file", b"then");
    let from = [("x-amz-copy-source", &*store.path("source"))];
    for to in ["file/", "dir/"] {
        refused(
            &store.call(("PUT", to, &[]), &from, b""),
            400,
            "InvalidArgument",
        );
        let begun = store.call(("POST", to, &[("uploads", "")]), &[], b"");
        refused(&begun, 400, "InvalidArgument");
    }
    store.assert_content("file", b"then");
    store.assert_absent("dir");
    // `file/` does not resolve to `file`.
    for method in ["GET", "HEAD"] {
        assert_eq!(store.call((method, "file/", &[]), &[], b"").status, 404);
    }
    let from = [("x-amz-copy-source", &*store.path("file/"))];
    let copied = store.call(("PUT", "copy", &[]), &from, b"");
    refused(&copied, 404, "NoSuchKey");
    store.assert_absent("copy");
}

/// Hadoop's S3A renames a directory by copying its marker and its keys.
#[test]
fn a_directory_is_copied_as_its_marker() {
    let store = store("markers");
    let metadata = [("x-amz-meta-colour", "green")];
    let created = store.call(("PUT", "dir/", &[]), &metadata, b"");
    assert_eq!(created.status, 200, "{}", created.text);
    store.put("dir/key", b"content");
    let from = [("x-amz-copy-source", &*store.path("dir/"))];
    for to in ["copy/", "copy/", "file"] {
        let copied = store.call(("PUT", to, &[]), &from, b"");
        assert_eq!(copied.status, 200, "{to}: {}", copied.text);
        let head = store.call(("HEAD", to, &[]), &[], b"");
        assert_eq!(head.header("x-amz-meta-colour"), Some("green"), "{to}");
        assert_eq!(head.header("content-length"), Some("0"), "{to}");
    }
    store.assert_absent("copy/key");
    let listed = store.call(("GET", "", &[]), &[], b"");
    let count = |element: &str| listed.text.matches(element).count();
    // `copy/`, `dir/`, `dir/key` and `file`.
    assert_eq!((count("<Key>"), count("<ETag>")), (4, 4), "{}", listed.text);
}

#[test]
fn a_slash_is_an_ordinary_character_in_an_object_store() {
    let store = Store::without_bucket("letters");
    let address = format!("s3v/{}", store.bucket);
    let owner = format!("--user={}", store.s3.id);
    store.sh(&["bucket", "create", "--layout=obs", &owner, &address]);
    store.put("key/", b"content");
    store.assert_content("key/", b"content");
    store.assert_absent("key");
    let from = [("x-amz-copy-source", &*store.path("key/"))];
    let copied = store.call(("PUT", "copy/", &[]), &from, b"");
    assert_eq!(copied.status, 200, "{}", copied.text);
    store.assert_content("copy/", b"content");
}

#[test]
fn missing_snapshot_paths_are_not_found_and_no_copy_enters_a_snapshot() {
    let store = store("past");
    store.put("dir/key", b"then");
    let address = format!("s3v/{}", store.bucket);
    store.sh(&["snapshot", "create", &address, "snap1"]);
    store.assert_content(".snapshot/snap1/dir/key", b"then");
    let from = [("x-amz-copy-source", &*store.path(".snapshot/snap1/dir/key"))];
    let copied = store.call(("PUT", "copy", &[]), &from, b"");
    assert_eq!(copied.status, 200, "{}", copied.text);
    store.assert_content("copy", b"then");
    let into = store.call(("PUT", ".snapshot/snap1/copy", &[]), &from, b"");
    assert_eq!(into.status / 100, 4, "{}", into.text);
    let from = [("x-amz-copy-source", &*store.path(".snapshot/none/dir/key"))];
    let missing = store.call(("PUT", "copy", &[]), &from, b"");
    refused(&missing, 404, "NoSuchKey");
    store.assert_absent(".snapshot/snap1");
    store.assert_absent(".snapshot/none/key");
    for (prefix, keys) in [(".snapshot/sna", 0), (".snapshot/snap1/", 1)] {
        for query in [
            &[("prefix", prefix)][..],
            &[("list-type", "2"), ("prefix", prefix)],
        ] {
            let listed = store.call(("GET", "", query), &[], b"");
            assert_eq!(listed.status, 200, "{}", listed.text);
            assert_eq!(listed.text.matches("<Contents>").count(), keys, "{prefix}");
        }
    }
    let none = store
        .s3
        .call_with_query("GET", ("/nothing", &[("prefix", ".snapshot/x")]), b"");
    refused(&none, 404, "NoSuchBucket");
}
