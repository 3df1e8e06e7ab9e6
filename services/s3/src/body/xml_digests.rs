//! Verifies the digests of XML request bodies. `s3s` buffers such a body before it calls the handler, but ignores
//! `Content-MD5` and checksum headers. This module hashes the body as it is read, and handlers call [`verify`] first.

use std::sync::Arc;

use futures::StreamExt;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, Method, Uri};
use http_body_util::{BodyDataStream, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use s3s::{Body, S3Request, S3Result, s3_error};

use crate::body::upload::{Declared, Digests};
use crate::http::uri::{bucket_and_key, parameters};

/// A request extension that holds the declared and the running digests.
#[derive(Clone)]
struct DigestState(Arc<Mutex<Option<S3Result<Digests>>>>);

/// Whether the body is an XML document: true for every POST, and for every PUT except uploads.
pub(super) fn is_document(method: &Method, uri: &Uri) -> bool {
    let query = parameters(uri.query().unwrap_or_default());
    *method == Method::POST
        || bucket_and_key(uri.path()).is_none()
        || query
            .iter()
            .any(|(name, _)| ["tagging", "acl", "retention", "legal-hold"].contains(&name.as_str()))
}

/// Maximum size of an XML body, in bytes. `s3s` enforces this limit.
const MAX_DOCUMENT: usize = 20 << 20;

/// Returns the number of bytes that `s3s` may buffer before it calls the handler; 0 for streamed bodies.
pub(crate) fn size(method: &Method, uri: &Uri, headers: &HeaderMap) -> usize {
    let length = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok());
    let unknown = match headers.contains_key(TRANSFER_ENCODING) {
        true => MAX_DOCUMENT,
        false => 0,
    };
    match is_document(method, uri) {
        true => length
            .and_then(|length| length.parse().ok())
            .unwrap_or(unknown)
            .min(MAX_DOCUMENT),
        false => 0,
    }
}

/// Wraps an XML body that has declared digests, so that it is hashed as it is read.
pub(crate) fn watch(request: &mut Parts, body: Body) -> Body {
    if !is_document(&request.method, &request.uri) {
        return body;
    }
    // The checksum header of CompleteMultipartUpload describes the object.
    let declared =
        match request.method == Method::POST && bucket_and_key(request.uri.path()).is_some() {
            true => Declared::md5_of(&request.headers),
            false => Declared::of_document(&request.headers),
        };
    if declared.as_ref().is_ok_and(|it| !it.has_digest()) {
        return body;
    }
    let state = DigestState(Arc::new(Mutex::new(Some(declared.map(Digests::new)))));
    request.extensions.insert(state.clone());
    let stream = BodyDataStream::new(body).map(move |data| {
        if let (Ok(data), Some(Ok(digests))) = (&data, state.0.lock().as_mut()) {
            digests.update(data);
        }
        data.map(Frame::data)
    });
    Body::http_body_unsync(StreamBody::new(stream))
}

/// Rejects a request whose XML body does not match its declared digests.
pub(crate) fn verify<T>(request: &S3Request<T>) -> S3Result<()> {
    let state = request.extensions.get::<DigestState>();
    match state.and_then(|state| state.0.lock().take()) {
        None => Ok(()),
        Some(digests) => digests?.verify().map(drop),
    }
}

/// Like [`verify`], for an operation that must have a digest.
pub(crate) fn require<T>(request: &S3Request<T>) -> S3Result<()> {
    match request.extensions.get::<DigestState>() {
        Some(_) => verify(request),
        None => Err(s3_error!(
            InvalidRequest,
            "Missing required header for this request: Content-MD5 or x-amz-checksum-*"
        )),
    }
}
