//! Uploads with `Transfer-Encoding: chunked` and no length, as streaming clients and proxies send them. `s3s` refuses
//! these, so the body bypasses it, and this module verifies the payload hash.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Extensions, Method};
use parking_lot::Mutex;
use s3s::Body;
use s3s::dto::StreamingBlob;

use crate::body::payload_hash::verified;
use crate::body::xml_digests::is_document;

/// A request extension that holds the body.
#[derive(Clone)]
struct Detached(Arc<Mutex<Body>>);

/// Returns the body for `s3s`, which is empty for such an upload.
pub(crate) fn detach(request: &mut Parts, body: Body) -> Body {
    let is_unsized = request.headers.contains_key(TRANSFER_ENCODING)
        && !request.headers.contains_key(CONTENT_LENGTH);
    if !is_unsized || request.method != Method::PUT || is_document(&request.method, &request.uri) {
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

/// Reverts [`detach`].
pub(crate) fn attach(extensions: &Extensions, body: &mut Option<StreamingBlob>) {
    if let Some(Detached(detached)) = extensions.get() {
        *body = Some(std::mem::take(&mut *detached.lock()).into());
    }
}
