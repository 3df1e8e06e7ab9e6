//! `x-amz-content-sha256`. `s3s` verifies it only under Signature Version 4, and reports the mismatch of an XML body as
//! an internal error.

use std::sync::Arc;

use futures::StreamExt;
use http::HeaderMap;
use http::request::Parts;
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use s3s::{Body, S3Result, StdError, s3_error};
use sha2::{Digest, Sha256};

use crate::body::upload::payload_mismatch;
use crate::body::xml_digests::{self, is_document};

/// The declared hash of an XML body, and the hash of the bytes that have been read.
pub(crate) struct DocumentHash {
    declared: Vec<u8>,
    length: usize,
    read: Arc<Mutex<(Sha256, usize)>>,
}

impl DocumentHash {
    /// Fails if the whole body has been read, and has another hash.
    pub(crate) fn check(&self) -> S3Result<()> {
        let (hasher, length) = self.read.lock().clone();
        match length == self.length && hasher.finalize().to_vec() != self.declared {
            true => Err(payload_mismatch()),
            false => Ok(()),
        }
    }
}

/// Refuses a hash in Base64. `s3s` would accept it, but this module and policies know only the hexadecimal form.
pub(crate) fn reject_base64(headers: &HeaderMap) -> S3Result<()> {
    match headers.get("x-amz-content-sha256") {
        Some(hash) if hash.as_bytes().ends_with(b"=") => Err(s3_error!(
            SignatureDoesNotMatch,
            "invalid header: x-amz-content-sha256"
        )),
        _ => Ok(()),
    }
}

/// Wraps a body that has a declared hash. `is_v4` says that `s3s` or [`detached`](super::detached) verifies it.
pub(crate) fn watch(request: &Parts, mut body: Body, is_v4: bool) -> (Body, Option<DocumentHash>) {
    let header = request.headers.get("x-amz-content-sha256");
    let Some(declared) = header
        .filter(|it| !it.is_empty() && !request.method.is_safe())
        .and_then(|it| hex::decode(it).ok())
    else {
        return (body, None);
    };
    let document = is_document(&request.method, &request.uri).then(|| DocumentHash {
        declared: declared.clone(),
        length: xml_digests::size(&request.method, &request.uri, &request.headers),
        read: Arc::default(),
    });
    // A wrapper would hide from `s3s` that the body is empty.
    if let Some(document) = document.as_ref().filter(|it| it.length > 0) {
        let read = document.read.clone();
        body = Body::http_body_unsync(StreamBody::new(body.map(move |data| {
            if let Ok(data) = &data {
                let (hasher, length) = &mut *read.lock();
                hasher.update(data);
                *length += data.len();
            }
            data.map(Frame::data)
        })));
    }
    (
        if is_v4 {
            body
        } else {
            verified(body, declared)
        },
        document,
    )
}

/// Returns a body that ends with an error unless it has this SHA-256.
pub(super) fn verified(body: Body, hash: Vec<u8>) -> Body {
    let frames = futures::stream::try_unfold(
        (body, Context::new(&SHA256), hash),
        |(mut body, mut hasher, hash)| async move {
            let Some(data) = body.next().await.transpose()? else {
                return match hasher.finish().as_ref() == hash.as_slice() {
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
