//! Takes a request through the gateway's own stages, and then to `s3s`.

use std::sync::Arc;

use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use ozone_gateway::RequestBody;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Error, S3ErrorCode, S3Result, StdError, s3_error};

use crate::auth::unsigned::{Admission, unsigned};
use crate::auth::{region, signature, version2};
use crate::body::{detached, payload_hash, xml_copy, xml_digests};
use crate::cors;
use crate::form::{self, Form, Signer};
use crate::gateway::Gateway;
use crate::http::address::{self, Domains};
use crate::http::uri::bucket_of;
use crate::http::{chunks, xml};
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

/// A request extension with the names of the headers that come from the signed query.
#[derive(Clone)]
struct QueryHeaders(Vec<String>);

/// Builds a service that accepts `query_headers` although the signature does not list them.
fn service(gateway: &Gateway, domains: &Domains, query_headers: &[String]) -> S3Service {
    let mut config = S3Config::default();
    config.enable_sig_v2 = true;
    // Version 2 does not sign `x-id`, so the holder of a URL could choose another operation.
    config.operation_id_routing = false;
    // A detached body looks empty, but its length is not 0.
    config.normalize_content_length = false;
    // Handlers bound their bodies, and a first pass takes a whole upload through the custom route.
    config.put_object_max_size = None;
    config.custom_route_max_body_size = None;
    // `preflight` has checked the client's own headers. An unsigned `x-amz-date` is derived from `Date`.
    let exempt = ["x-amz-date", "x-amz-user-agent"].map(str::to_owned);
    config.unsigned_amz_header_allowlist = [&exempt, query_headers].concat();

    let mut builder = S3ServiceBuilder::new(gateway.clone());
    builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
    builder.set_auth(gateway.users.clone());
    builder.set_access(AccessCheck(gateway.clone()));
    builder.set_route(CustomRoute(gateway.clone()));
    builder.set_host(domains.clone());
    builder.set_validation(AnyBucketName);
    builder.build()
}

impl Dispatcher {
    pub(super) fn new(gateway: Gateway, domains: Domains) -> Self {
        Self {
            service: service(&gateway, &domains, &[]),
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
        let copied = signature::copy_query_headers(&mut request)?;
        if is_v4 {
            payload_hash::reject_base64(&request.headers)?;
            if !copied.is_empty() {
                request.extensions.insert(QueryHeaders(copied));
            }
        }
        signature::copy_date(&mut request.headers);
        raw_headers::join_metadata(&mut request.headers)?;
        version2::normalize(&mut request, &self.gateway.users).await?;
        let body = chunks::bounded(&request.headers, body);
        let (body, document_hash) = payload_hash::watch(&request, body, is_v4);
        let body = xml_copy::watch(&mut request, body);
        let body = xml_digests::watch(&mut request, body);
        let body = detached::detach(&mut request, body, is_v4);
        let response = self.call(request, body).await?;
        if let Some(hash) = document_hash
            && response.status() == StatusCode::INTERNAL_SERVER_ERROR
        {
            hash.check()?;
        }
        Ok(response)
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
        // `s3s` takes only exact names, and those of metadata are arbitrary.
        let own = request.extensions().get::<QueryHeaders>();
        let own = own.map(|names| service(&self.gateway, &self.domains, &names.0));
        let response = own.as_ref().unwrap_or(&self.service).call(request).await;
        let mut response = response.map_err(|error| unwritten(error.into_std_error()))?;
        xml::restore_document(&mut response);
        Ok(response)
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

/// Replaces an error that `s3s` could not write, such as one that quotes a parameter with a control character.
fn unwritten(error: StdError) -> S3Error {
    let message = error.downcast_ref::<S3Error>().and_then(S3Error::message);
    match message.is_some_and(|it| it.contains("control character")) {
        true => s3_error!(InvalidArgument, "An invalid value has a control character"),
        false => S3Error::with_source(S3ErrorCode::InternalError, error),
    }
}
