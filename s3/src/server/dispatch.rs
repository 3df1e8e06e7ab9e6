//! Takes a request through the gateway's own stages, and then to `s3s`.

use std::sync::Arc;

use futures::StreamExt;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::StreamBody;
use hyper::body::Frame;
use ozone_common::gateway::RequestBody;
use parking_lot::Mutex;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Error, S3ErrorCode, S3Result, s3_error};

use crate::auth::unsigned::{Admission, unsigned};
use crate::auth::{region, signature};
use crate::body::{detached, payload_hash, xml_copy, xml_digests};
use crate::cors;
use crate::form::{self, Form, Signer};
use crate::gateway::Gateway;
use crate::http::address::{self, Domains};
use crate::http::chunks;
use crate::http::uri::bucket_of;
use crate::object::names::AnyBucketName;
use crate::server::access_check::AccessCheck;
use crate::server::observe::{Counted, Observer};
use crate::server::preflight;
use crate::server::raw_headers::{self, FirstPass};
use crate::server::route::{CustomRoute, STS};
use crate::sts::web_identity;

pub(super) struct Dispatcher {
    service: S3Service,
    gateway: Gateway,
    pub(super) domains: Domains,
}

impl Dispatcher {
    pub(super) fn new(gateway: Gateway, domains: Domains) -> Self {
        let mut builder = S3ServiceBuilder::new(gateway.clone());
        builder.set_auth(gateway.users.clone());
        builder.set_access(AccessCheck(gateway.clone()));
        builder.set_route(CustomRoute(gateway.clone()));
        builder.set_host(domains.clone());
        builder.set_validation(AnyBucketName);
        Self {
            service: builder.build(),
            gateway,
            domains,
        }
    }

    /// Answers a request with a path-style URI. Refusals have CORS headers too, so that a web page can read them.
    pub(super) async fn answer(
        &self,
        request: Parts,
        body: Counted<RequestBody>,
    ) -> S3Result<Response<Body>> {
        if web_identity::is_match(&request) {
            Observer::name(&request.extensions, STS);
            let body = Body::http_body_unsync(body);
            return Ok(Box::pin(self.gateway.web_identity(&request, body)).await);
        }
        let granted = self.gateway.cors_headers(&request).await?;
        let response = if request.method == Method::OPTIONS {
            Observer::name(&request.extensions, "Options");
            cors::answer_options(&request, &granted)
        } else if form::is_form(&request) {
            Observer::name(&request.extensions, "PostObject");
            Box::pin(self.form(request, Body::http_body_unsync(body))).await
        } else {
            self.operation(request, body).await
        };
        let mut response = response.or_else(S3Error::to_http_response)?;
        response.headers_mut().extend(granted);
        Ok(response)
    }

    async fn form(&self, mut request: Parts, body: Body) -> S3Result<Response<Body>> {
        let (form, file) = Form::open(&mut request, body, &self.gateway.users).await?;
        preflight::inspect(&request)?;
        form.finish(self.call(request, file).await?)
    }

    async fn operation(
        &self,
        mut request: Parts,
        body: Counted<RequestBody>,
    ) -> S3Result<Response<Body>> {
        if let Some(refusal) = region::error_response(&request) {
            return Ok(refusal);
        }
        let is_v4 = matches!(
            preflight::inspect(&request)?,
            signature::Signed::Named { .. }
        );
        signature::copy_query_headers(&mut request)?;
        signature::copy_date(&mut request.headers);
        raw_headers::join_metadata(&mut request.headers)?;
        let body = chunks::bounded(&request.headers, body);
        let (body, document_hash) = payload_hash::watch(&request, body, is_v4);
        let body = xml_copy::watch(&mut request, body);
        let body = xml_digests::watch(&mut request, body);
        let body = detached::detach(&mut request, body, is_v4);
        let response = match signature::v2_bucket_with_slash(&request) {
            Some(other) => Box::pin(self.call_or_retry(request, body, other)).await,
            None => self.call(request, body).await,
        }?;
        if let Some(hash) = document_hash
            && response.status() == StatusCode::INTERNAL_SERVER_ERROR
        {
            hash.check()?;
        }
        Ok(response)
    }

    /// Repeats a request with the URI `other` if its signature does not match. The body is still unread then.
    async fn call_or_retry(
        &self,
        mut request: Parts,
        body: Body,
        other: Uri,
    ) -> S3Result<Response<Body>> {
        let shared = Arc::new(Mutex::new(body));
        let response = self.call(request.clone(), lent(shared.clone())).await?;
        let document = response.body().bytes().unwrap_or_default();
        let is_mismatch = response.status() == StatusCode::FORBIDDEN
            && String::from_utf8_lossy(&document).contains("<Code>SignatureDoesNotMatch<");
        if !is_mismatch {
            return Ok(response);
        }
        request.uri = other;
        self.call(request, lent(shared)).await
    }

    /// Answers an unsigned request that matches no public operation with `AccessDenied`, whatever else is wrong with it.
    async fn call(&self, mut request: Parts, body: Body) -> S3Result<Response<Body>> {
        let is_unsigned = matches!(signature::find(&request), Ok(signature::Signed::Anonymous))
            && request.extensions.get::<Signer>().is_none();
        let watched = is_unsigned.then(|| {
            (
                Admission::watch(&mut request.extensions),
                bucket_of(request.uri.path()),
            )
        });
        let first = FirstPass::begin(&mut request);
        address::restore_signed(&mut request)?;
        let mut response = self.pass(Request::from_parts(request, body)).await?;
        if let Some(second) = first.map_or(Ok(None), FirstPass::into_second)? {
            response = Box::pin(self.pass(second)).await?;
        }
        let Some((admission, bucket)) = watched else {
            return Ok(response);
        };
        match (admission.is_granted(), response.status().as_u16()) {
            (false, 400 | 405 | 500 | 501) => Err(unsigned()),
            (true, 403) => self.check_exists(&bucket).await.map(|()| response),
            _ => Ok(response),
        }
    }

    async fn pass(&self, request: Request<Body>) -> S3Result<Response<Body>> {
        let response = self.service.call(request).await;
        response.map_err(|error| S3Error::with_source(S3ErrorCode::InternalError, error.into()))
    }

    /// The OM hides missing names from anonymous callers, but the names of buckets are no secret in S3.
    async fn check_exists(&self, bucket: &str) -> S3Result<()> {
        let objects = self.gateway.users.gateway_client().objects();
        match objects
            .bucket_properties(&self.gateway.volume, bucket)
            .await
        {
            Err(error) if error.is_not_found() => Err(s3_error!(
                NoSuchBucket,
                "The specified bucket does not exist"
            )),
            _ => Ok(()),
        }
    }
}

fn lent(body: Arc<Mutex<Body>>) -> Body {
    let data = futures::stream::poll_fn(move |context| body.lock().poll_next_unpin(context));
    Body::http_body_unsync(StreamBody::new(data.map(|data| data.map(Frame::data))))
}
