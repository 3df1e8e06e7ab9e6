//! Keeps a copy of the XML documents that have elements newer than `s3s`, which skips them silently.

use std::sync::Arc;

use futures::StreamExt;
use http::Method;
use http::request::Parts;
use http_body_util::{BodyDataStream, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use s3s::xml::{DeResult, Deserializer};
use s3s::{Body, S3Request};

use crate::http::uri::{bucket_and_key, has_parameter};

/// Enough for 50 tags. A longer document is cut, and so is malformed.
const MAX_BYTES: usize = 128 << 10;

/// A request extension with the bytes that `s3s` has read.
#[derive(Clone, Default)]
struct Document(Arc<Mutex<Vec<u8>>>);

/// Wraps the body of a PUT to a bucket or to `?retention`, so that it is copied as it is read.
pub(crate) fn watch(request: &mut Parts, body: Body) -> Body {
    let uri = &request.uri;
    let is_wanted = request.method == Method::PUT
        && (bucket_and_key(uri.path()).is_none() || has_parameter(uri, "retention"));
    // Without `Content-Length`, `s3s` relies on the size of the body, which a wrapper hides.
    if !is_wanted || hyper::body::Body::size_hint(&body).exact() == Some(0) {
        return body;
    }
    let document = Document::default();
    request.extensions.insert(document.clone());
    let stream = BodyDataStream::new(body).map(move |data| {
        if let Ok(data) = &data {
            let mut copy = document.0.lock();
            let length = data.len().min(MAX_BYTES - copy.len());
            copy.extend_from_slice(&data[..length]);
        }
        data.map(Frame::data)
    });
    Body::http_body_unsync(StreamBody::new(stream))
}

/// Calls `read` with the name of each element below the root. It must consume the element's content.
pub(crate) fn for_each_element<T>(
    request: &S3Request<T>,
    mut read: impl FnMut(&mut Deserializer<'_>, &[u8]) -> DeResult,
) -> DeResult {
    let Some(Document(copy)) = request.extensions.get::<Document>() else {
        return Ok(());
    };
    let copy = copy.lock();
    let mut document = Deserializer::new(&copy);
    if copy.is_empty() {
        return Ok(());
    }
    document.element(|root, _| root.for_each_element(|element, name| read(element, name)))
}
