//! Uploads with `Transfer-Encoding: chunked` and no length, as streaming clients and proxies send them. `s3s` refuses
//! these, so the body bypasses it, and this module verifies the payload hash.

use std::sync::Arc;

use futures::StreamExt;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{Extensions, Method};
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use s3s::dto::StreamingBlob;
use s3s::{Body, StdError};
use sha2::{Digest, Sha256};

use crate::body::upload::payload_mismatch;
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

fn verified(body: Body, hash: Vec<u8>) -> Body {
    let frames = futures::stream::try_unfold(
        (body, Sha256::new(), hash),
        |(mut body, mut hasher, hash)| async move {
            let Some(data) = body.next().await.transpose()? else {
                return match hasher.finalize().to_vec() == hash {
                    true => Ok(None),
                    false => Err(StdError::from(payload_mismatch())),
                };
            };
            hasher.update(&data);
            Ok(Some((Frame::data(data), (body, hasher, hash))))
        },
    );
    Body::http_body_unsync(StreamBody::new(frames))
}
