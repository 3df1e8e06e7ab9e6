//! Uploads whose body bypasses `s3s`. This module verifies their payload hash, and `s3s` still verifies the signature.
//!
//! - Streaming clients and proxies send `Transfer-Encoding: chunked` and no length, which `s3s` refuses.
//! - `s3s` hashes a signed payload with portable code on a CPU without SHA instructions. `ring` has assembly code there.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Extensions, HeaderMap, Method};
use parking_lot::Mutex;
use s3s::Body;
use s3s::dto::StreamingBlob;

use crate::body::payload_hash::verified;
use crate::body::xml_digests::is_document;

/// A request extension that holds the body.
#[derive(Clone)]
struct Detached(Arc<Mutex<Body>>);

/// Returns the body for `s3s`, which is empty for such an upload. `is_v4` says that the request has a signature of Version 4.
pub(crate) fn detach(request: &mut Parts, body: Body, is_v4: bool) -> Body {
    let is_unsized = request.headers.contains_key(TRANSFER_ENCODING)
        && !request.headers.contains_key(CONTENT_LENGTH);
    let bypasses = is_unsized || (is_v4 && has_length_and_hash(&request.headers));
    if !bypasses || request.method != Method::PUT || is_document(&request.method, &request.uri) {
        return body;
    }
    let body = match request.headers.get("x-amz-content-sha256") {
        Some(mode) if mode == "UNSIGNED-PAYLOAD" => body,
        Some(hash) if !hash.as_bytes().starts_with(b"STREAMING-") => {
            verified(body, hex::decode(hash).unwrap_or_default())
        }
        _ => return body,
    };
    request
        .extensions
        .insert(Detached(Arc::new(Mutex::new(body))));
    Body::empty()
}

/// A repeated hash does not count, because `s3s` would ignore it.
fn has_length_and_hash(headers: &HeaderMap) -> bool {
    let mut hashes = headers.get_all("x-amz-content-sha256").iter();
    headers.contains_key(CONTENT_LENGTH)
        && hashes
            .next()
            .is_some_and(|it| hex::decode_to_slice(it, &mut [0; 32]).is_ok())
        && hashes.next().is_none()
}

/// Reverts [`detach`].
pub(crate) fn attach(extensions: &Extensions, body: &mut Option<StreamingBlob>) {
    if let Some(Detached(detached)) = extensions.get() {
        *body = Some(std::mem::take(&mut *detached.lock()).into());
    }
}
