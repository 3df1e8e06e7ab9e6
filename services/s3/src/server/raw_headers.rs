//! Writes with stored headers that `s3s` cannot parse: a file name in UTF-8, or two lines of `Content-Encoding`.
//!
//! The signature covers these headers, so such a request passes `s3s` twice. The first pass verifies the signature, and ends
//! in the custom route. The second parses the request without the signature and the headers. The handler sees both again.

use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, Uri};
use parking_lot::Mutex;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, TrailingHeaders};

use crate::auth::signature;
use crate::form::Signer;
use crate::http::uri::{bucket_and_key, parameters, unescape};

/// `Content-Type` is not among them, because Signature Version 2 would not cover a repeated one.
const NAMES: [&str; 5] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
];

/// A request extension that receives the verified request.
#[derive(Clone, Default)]
pub(super) struct FirstPass(Arc<Mutex<Option<S3Request<Body>>>>);

/// A request extension with the parts that the second pass lacks.
#[derive(Clone)]
struct Original {
    uri: Uri,
    headers: HeaderMap,
    trailers: Option<TrailingHeaders>,
}

impl FirstPass {
    /// Marks a request with a path-style URI, if it needs two passes.
    pub(super) fn begin(request: &mut Parts) -> Option<Self> {
        let is_needed = matches!(request.method, Method::PUT | Method::POST)
            && has_raw(&request.headers)
            && bucket_and_key(request.uri.path()).is_some();
        is_needed.then(|| request.extensions.get_or_insert_default::<Self>().clone())
    }

    pub(super) fn is_in(extensions: &Extensions) -> bool {
        extensions.get::<Self>().is_some()
    }

    /// Keeps the request, and returns a response that is never sent.
    pub(super) fn end(self, verified: S3Request<Body>) -> S3Response<Body> {
        *self.0.lock() = Some(verified);
        S3Response::new(Body::empty())
    }

    /// Returns the request for the second pass, unless the first has refused it.
    pub(super) fn into_second(self) -> S3Result<Option<Request<Body>>> {
        let Some(verified) = self.0.lock().take() else {
            return Ok(None);
        };
        let (mut request, body) = Request::new(verified.input).into_parts();
        request.method = verified.method;
        request.uri = without_signature(&verified.uri)?;
        request.headers = verified.headers.clone();
        request.headers.remove(AUTHORIZATION);
        for name in NAMES {
            request.headers.remove(name);
        }
        request.extensions = verified.extensions;
        if let Some(signer) = verified.credentials {
            request.extensions.insert(Signer(signer));
        }
        request.extensions.insert(Original {
            uri: verified.uri,
            headers: verified.headers,
            trailers: verified.trailing_headers,
        });
        Ok(Some(Request::from_parts(request, body)))
    }
}

/// Restores the parts that [`FirstPass::into_second`] has removed.
pub(super) fn restore<T>(request: &mut S3Request<T>) {
    if let Some(original) = request.extensions.remove::<Original>() {
        request.uri = original.uri;
        request.headers = original.headers;
        request.trailing_headers = original.trailers;
    }
}

/// Joins the lines of each repeated metadata header, which `s3s` would refuse. Both signatures cover this form.
pub(super) fn join_metadata(headers: &mut HeaderMap) -> S3Result<()> {
    let repeated = headers.keys().filter(|name| {
        name.as_str().starts_with("x-amz-meta-") && headers.get_all(*name).iter().count() > 1
    });
    for name in repeated.cloned().collect::<Vec<_>>() {
        let lines: Vec<_> = headers
            .get_all(&name)
            .iter()
            .map(HeaderValue::as_bytes)
            .collect();
        let joined = HeaderValue::from_bytes(&lines.join(&b','));
        headers.insert(name, joined.map_err(S3Error::internal_error)?);
    }
    Ok(())
}

fn has_raw(headers: &HeaderMap) -> bool {
    let is_raw = |name: &str| {
        let mut lines = headers.get_all(name).iter();
        lines.next().is_some_and(|it| it.to_str().is_err()) || lines.next().is_some()
    };
    // No signature covers a line that is not UTF-8, so `s3s` must refuse it.
    let mut lines = NAMES.into_iter().flat_map(|name| headers.get_all(name));
    NAMES.into_iter().any(is_raw) && lines.all(|it| std::str::from_utf8(it.as_bytes()).is_ok())
}

fn without_signature(uri: &Uri) -> S3Result<Uri> {
    let query = uri.query().unwrap_or_default();
    let Some(version) = signature::presigned(&parameters(query)) else {
        return Ok(uri.clone());
    };
    let kept = query.split('&').filter(|pair| {
        let name = unescape(pair.split('=').next().unwrap_or_default());
        !signature::is_presigned_parameter(&name, version)
    });
    let target = format!("{}?{}", uri.path(), kept.collect::<Vec<_>>().join("&"));
    target.parse::<Uri>().map_err(S3Error::internal_error)
}
