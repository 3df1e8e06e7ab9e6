//! Signed bodies are verified before the key becomes visible.

use ozone_tests::s3::{Request, Response, S3};
use time::OffsetDateTime;

use super::{header, now, put, refused, shared};

const STREAMING: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";
const STREAMING_TRAILER: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";
const UNSIGNED_TRAILER: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";
/// CRC-32 of "hello", in base64.
const CRC32: &str = "NhCmhg==";

#[test]
fn a_tampered_body_is_refused() {
    let vault = shared();
    let s3 = &vault.s3;
    let mut request = put(&vault.path("body"), b"promised");
    s3.sign(&mut request);
    request.body = b"another!".to_vec();
    refused(&s3.send(&request), 400, "XAmzContentSHA256Mismatch");
    // Large enough that data reaches the datanodes before the mismatch is detected.
    let mut request = put(&vault.path("body"), &vec![1; 3 << 20]);
    s3.sign(&mut request);
    request.body[2 << 20] = 2;
    refused(&s3.send(&request), 400, "XAmzContentSHA256Mismatch");
    vault.assert_no_key("body");
}

/// Encodes `pieces` as signed chunks, chained to the seed signature `before`.
fn chunks(s3: &S3, mut before: String, pieces: &[&[u8]], when: OffsetDateTime) -> Vec<u8> {
    let mut body = Vec::new();
    for piece in pieces {
        before = s3.sign_chunk(&before, piece, when);
        body.extend(format!("{:x};chunk-signature={before}\r\n", piece.len()).bytes());
        body.extend_from_slice(piece);
        body.extend(b"\r\n");
    }
    body
}

fn streamed(s3: &S3, path: &str, pieces: &[&[u8]]) -> Request {
    let mut request = put(path, b"");
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    header(
        &mut request,
        "x-amz-decoded-content-length",
        &length.to_string(),
    );
    header(&mut request, "content-encoding", "aws-chunked");
    let when = now();
    let seed = s3.sign_at(&mut request, STREAMING, when);
    request.body = chunks(s3, seed, pieces, when);
    request
}

#[test]
fn every_chunk_of_a_streamed_body_is_verified() {
    let vault = shared();
    let s3 = &vault.s3;
    let good = streamed(
        s3,
        &vault.path("streamed-well"),
        &[b"hello ", b"world", b""],
    );
    assert_eq!(s3.send(&good).status, 200);
    assert!(
        s3.call("GET", &vault.path("streamed-well"), b"")
            .text
            .ends_with("hello world")
    );

    let request = streamed(s3, &vault.path("streamed"), &[b"hello ", b"world", b""]);
    let with = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut request = request.clone();
        change(&mut request.body);
        s3.send(&request)
    };
    let at = |body: &[u8], text: &[u8]| body.windows(text.len()).position(|w| w == text).unwrap();
    let other_bytes = with(&|body| {
        let at = at(body, b"world");
        body[at] = b'W';
    });
    refused(&other_bytes, 403, "SignatureDoesNotMatch");
    let unsigned = with(&|body| *body = b"b\r\nhello world\r\n0\r\n\r\n".to_vec());
    refused(&unsigned, 400, "InvalidRequest");
    let swapped = with(&|body| *body = body.repeat(2));
    assert_ne!(swapped.status, 200);
    let cut = with(&|body| {
        let at = at(body, b"5;chunk-signature");
        body.truncate(at);
    });
    refused(&cut, 400, "IncompleteBody");
    vault.assert_no_key("streamed");
}

/// Sends a body of unsigned chunks, followed by trailers.
fn send_with_trailers(s3: &S3, path: &str, payload: &str, trailers: &str) -> Response {
    let mut request = put(path, b"");
    header(&mut request, "x-amz-decoded-content-length", "5");
    header(&mut request, "x-amz-trailer", "x-amz-checksum-crc32");
    s3.sign_at(&mut request, payload, now());
    request.body = format!("5\r\nhello\r\n0\r\n{trailers}\r\n").into_bytes();
    s3.send(&request)
}

#[test]
fn a_body_with_trailers_requires_signed_headers() {
    let vault = shared();
    let s3 = &vault.s3;
    let right = format!("x-amz-checksum-crc32:{CRC32}\r\n");
    let good = send_with_trailers(s3, &vault.path("trailed-well"), UNSIGNED_TRAILER, &right);
    assert_eq!(good.status, 200, "{}", good.text);
    let forger = S3 {
        secret: "0".repeat(64),
        ..s3.clone()
    };
    let path = &*vault.path("trailed");
    let forged = send_with_trailers(&forger, path, UNSIGNED_TRAILER, &right);
    refused(&forged, 403, "SignatureDoesNotMatch");
    // Unsigned chunks still require a signed request.
    let mut bare = put(path, b"5\r\nhello\r\n0\r\n\r\n");
    header(&mut bare, "x-amz-content-sha256", UNSIGNED_TRAILER);
    header(&mut bare, "x-amz-decoded-content-length", "5");
    refused(&s3.send(&bare), 403, "AccessDenied");
    let wrong = "x-amz-checksum-crc32:AAAAAA==\r\n";
    refused(
        &send_with_trailers(s3, path, UNSIGNED_TRAILER, wrong),
        400,
        "BadDigest",
    );
    refused(
        &send_with_trailers(s3, path, UNSIGNED_TRAILER, ""),
        400,
        "InvalidRequest",
    );
    // These payload types require chunk signatures.
    refused(
        &send_with_trailers(s3, path, STREAMING_TRAILER, &right),
        400,
        "InvalidRequest",
    );
    refused(
        &send_with_trailers(s3, path, STREAMING, &right),
        400,
        "InvalidRequest",
    );
    vault.assert_no_key("trailed");
}

#[test]
fn an_interrupted_upload_creates_no_key() {
    let vault = shared();
    let s3 = &vault.s3;
    for (size, sent) in [(100, 50), (8 << 20, 6 << 20)] {
        let mut request = put(&vault.path("dropped"), &vec![7; size]);
        s3.sign(&mut request);
        header(&mut request, "content-length", &size.to_string());
        request.body.truncate(sent);
        s3.send_and_disconnect(&request);
    }
    vault.assert_no_key("dropped");
    // The next PUT of the key contains no data from the interrupted uploads.
    assert_eq!(s3.call("PUT", &vault.path("dropped"), b"whole").status, 200);
    assert!(
        s3.call("GET", &vault.path("dropped"), b"")
            .text
            .ends_with("whole")
    );
}

#[test]
fn only_signed_chunks_have_a_size_limit() {
    let vault = shared();
    let s3 = &vault.s3;
    let bytes = ozone_tests::content::bytes(1, 5_000_000);
    let mut request = put(&vault.path("one-chunk"), b"");
    let length = bytes.len().to_string();
    header(&mut request, "x-amz-decoded-content-length", &length);
    header(&mut request, "x-amz-trailer", "x-note");
    s3.sign_at(&mut request, UNSIGNED_TRAILER, now());
    let head = format!("{:x}\r\n", bytes.len());
    request.body = [head.as_bytes(), &bytes, b"\r\n0\r\nx-note:1\r\n\r\n"].concat();
    let put = s3.send(&request);
    assert_eq!(put.status, 200, "{}", put.text);
    assert!(s3.call("GET", &vault.path("one-chunk"), b"").body == bytes);
    // Signed chunks are buffered until they are verified, so their size is limited.
    let mut request = streamed(s3, &vault.path("huge-chunk"), &[b"x", b""]);
    request.body = format!("7fffffff;chunk-signature={}\r\nx", "0".repeat(64)).into_bytes();
    refused(&s3.send(&request), 400, "InvalidRequest");
}
