//! Signed requests are still untrusted: unsupported protection headers, archive extraction, and path traversal.

use ozone_tests::s3::{Request, Response, S3};

use super::{get, header, put, refused, shared};

/// Headers that request an object lock that the bucket lacks, or unsupported encryption.
const PROTECTION: [(&str, &str); 6] = [
    ("x-amz-object-lock-mode", "COMPLIANCE"),
    (
        "x-amz-object-lock-retain-until-date",
        "2099-01-01T00:00:00Z",
    ),
    ("x-amz-object-lock-legal-hold", "ON"),
    ("x-amz-server-side-encryption", "aws:kms:dsse"),
    ("x-amz-server-side-encryption-context", "e30="),
    ("x-amz-server-side-encryption-unknown", "true"),
];

fn with(s3: &S3, mut request: Request, extra: &[(&str, &str)]) -> Response {
    for (name, value) in extra {
        header(&mut request, name, value);
    }
    s3.sign(&mut request);
    s3.send(&request)
}

#[test]
fn object_lock_and_encryption_requests_are_refused() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let begin = Request {
        method: "POST",
        query: vec![("uploads".into(), String::new())],
        ..put(&vault.path("promised"), b"")
    };
    for unsupported in PROTECTION {
        let (status, code) = match unsupported.0 {
            "x-amz-object-lock-legal-hold" => (400, "InvalidRequest"),
            name if name.contains("object-lock") => (400, "InvalidArgument"),
            _ => (501, "NotImplemented"),
        };
        let response = with(s3, put(&vault.path("promised"), b"x"), &[unsupported]);
        refused(&response, status, code);
        let copy = ("x-amz-copy-source", secret);
        let response = with(s3, put(&vault.path("promised"), b""), &[copy, unsupported]);
        refused(&response, status, code);
        refused(&with(s3, begin.clone(), &[unsupported]), status, code);
    }
    for what in [
        "retention",
        "legal-hold",
        "acl",
        "object-lock",
        "encryption",
        "policy",
    ] {
        let path = match what {
            "retention" | "legal-hold" | "acl" => secret,
            _ => &vault.root(),
        };
        let response = s3.call_with_query("PUT", (path, &[(what, "")]), b"<x/>");
        // Some bodies are parsed before the operation is rejected as unsupported.
        assert!(
            matches!(response.status, 400 | 501),
            "{what}: {}",
            response.text
        );
    }
    // The same applies to a parameter of a presigned URL.
    let mut presigned = put(&vault.path("promised"), b"x");
    presigned
        .query
        .push(("X-Amz-Object-Lock-Mode".into(), "COMPLIANCE".into()));
    s3.presign_at(&mut presigned, 60, super::now());
    refused(&s3.send(&presigned), 400, "InvalidArgument");
    vault.assert_no_key("promised");
}

#[test]
fn an_archive_is_stored_as_it_is_and_never_unpacked() {
    let vault = shared();
    let s3 = &vault.s3;
    let entry = format!("..{}", vault.path("unpacked-entry"));
    let mut archive = vec![0; 512];
    archive[..entry.len()].copy_from_slice(entry.as_bytes());
    archive[124..135].copy_from_slice(b"00000000005");
    archive.extend(b"entry");
    archive.resize(2048, 0);
    for (name, value) in [
        ("x-amz-meta-snowball-auto-extract", "true"),
        ("x-amz-meta-minio-snowball-prefix", "../.."),
        ("x-minio-extract", "true"),
        ("x-rustfs-snowball-auto-extract", "true"),
    ] {
        let response = with(
            s3,
            put(&vault.path("archive.tar"), &archive),
            &[(name, value)],
        );
        assert_eq!(response.status, 200, "{}", response.text);
        assert!(s3.call("GET", &vault.path("archive.tar"), b"").body == archive);
    }
    vault.assert_no_key("unpacked-entry");
}

#[test]
fn a_copy_source_cannot_escape_the_s3_volume() {
    let vault = shared();
    let s3 = &vault.s3;
    let hidden = vault.cluster.bucket(&vault.cluster.volume(), "hidden");
    std::fs::write(hidden.join("key"), "the ring").unwrap();
    let begun = s3.call_with_query("POST", (&vault.path("parts"), &[("uploads", "")]), b"");
    let id = begun.element("UploadId").to_owned();
    for source in [
        "/vol/hidden/key",
        "vol/hidden/key",
        "/hidden/key",
        "/vault/../../vol/hidden/key",
        "../vol/hidden/key",
        "/vault/%2e%2e/%2e%2e/vol/hidden/key",
        "/..%2fvol%2fhidden/key",
        "/vault%2f..%2f..%2fvol/hidden/key",
        "/vault/secret/../../../vol/hidden/key",
        "//vol/hidden/key",
        "/vault/",
        "/",
        "",
        "arn:aws:s3:::vol/hidden/key",
        "/vault/secret?versionId=1",
        "/vault/.snapshot/x/secret",
    ] {
        let source = &*vault.with_unique_names(source);
        let from = ("x-amz-copy-source", source);
        let response = with(s3, put(&vault.path("copied"), b""), &[from]);
        assert!(
            matches!(response.status, 400..=499 | 501),
            "{source:?}: {}",
            response.text
        );
        let part = Request {
            query: vec![
                ("partNumber".into(), "1".into()),
                ("uploadId".into(), id.clone()),
            ],
            ..put(&vault.path("parts"), b"")
        };
        let response = with(s3, part, &[from]);
        assert!(
            matches!(response.status, 400..=499 | 501),
            "{source:?}: {}",
            response.text
        );
    }
    let parts = s3.call_with_query(
        "GET",
        (&vault.path("parts"), &[("uploadId", id.as_str())]),
        b"",
    );
    assert!(!parts.text.contains("<Part>"), "{}", parts.text);
    vault.assert_no_key("copied");
}

#[test]
fn a_request_path_cannot_escape_the_s3_volume() {
    let vault = shared();
    let s3 = &vault.s3;
    let hidden = vault.cluster.bucket(&vault.cluster.volume(), "hidden");
    std::fs::write(hidden.join("key"), "the ring").unwrap();
    for path in [
        "/vol/hidden/key",
        "/hidden/key",
        "/../vol/hidden/key",
        "/vault/../../vol/hidden/key",
        "/vault/%2E%2E/%2E%2E/vol/hidden/key",
        "/..%2Fvol%2Fhidden/key",
        "/vault%2F..%2F..%2Fvol%2Fhidden/key",
        "/./vol/hidden/key",
        "//vol/hidden/key",
    ] {
        let path = &*vault.with_unique_names(path);
        for method in ["GET", "PUT", "DELETE"] {
            let response = s3.call(method, path, b"");
            let refused = (400..500).contains(&response.status);
            assert!(refused, "{method} {path}: {}", response.text);
            assert!(!response.text.contains("the ring"), "{}", response.text);
        }
    }
    assert_eq!(std::fs::read(hidden.join("key")).unwrap(), b"the ring");
    assert_eq!(std::fs::read_dir(&hidden).unwrap().count(), 1);
}

#[test]
fn an_invalid_bucket_name_is_refused_with_the_violated_rule() {
    let vault = shared();
    let s3 = &vault.s3;
    let long = "x".repeat(64);
    for (name, rule) in [
        ("ab", "3"),
        (long.as_str(), "63"),
        ("Upper", "upper-case"),
        ("under_score", "_"),
        ("-dash", "start or end"),
        ("dash-", "start or end"),
        ("two..dots", ".."),
        ("192.168.1.1", "IP"),
        ("a%20b", "unsupported character"),
        ("%C3%BCmlaut", "ü"),
    ] {
        let response = s3.call("PUT", &format!("/{name}"), b"");
        refused(&response, 400, "InvalidBucketName");
        let message = response.element("Message");
        assert!(
            message.to_lowercase().contains(&rule.to_lowercase()),
            "{name}: {message}"
        );
        // No bucket was created.
        let listed = s3.call("GET", "/", b"");
        assert!(!listed.text.contains(&format!("<Name>{name}</Name>")));
    }
    let mut signed = get(&vault.path("secret"));
    s3.sign(&mut signed);
    assert!(s3.send(&signed).text.ends_with("the ring"));
}
