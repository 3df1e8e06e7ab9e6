//! Starts the gateway, and passes its requests to `s3s`.

mod access_check;
mod audit;
mod charge;
mod dispatch;
mod observe;
mod operations;
mod preflight;
mod raw_headers;
mod route;
mod unsupported_headers;

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use hyper::body::{Body as _, Incoming};
use ozone_admission::Admission;
use ozone_client::Client;
use ozone_client::authentication::{Origin, Proxies};
use ozone_client::wire::om::BucketLayoutProto;
use ozone_common::net::Net;
use ozone_config::Config;
use ozone_gateway::{
    Listener, Memory, NoResponse, RequestBody, ResponsePending, Server, StartError,
};
use ozone_telemetry::audit::AuditLog;
use ozone_telemetry::request;
use s3s::{Body, S3Error};

use crate::auth::signature;
use crate::auth::users::Users;
use crate::bucket::listen;
use crate::error::{add_error_details, is_outcome_unknown};
use crate::gateway::Gateway;
use crate::gateway::deletions::Deletions;
use crate::http::address::Domains;
use crate::http::xml;
use crate::server::audit::Audit;
use crate::server::charge::Charge;
use crate::server::dispatch::Dispatcher;
use crate::server::observe::{Counted, Observer};
use crate::sts::web_identity;

const ADDRESS_KEY: &str = "ozone.s3g.http-address";

/// Refuses the values that have the right type, but with which [`start`] would fail.
pub fn check(config: &Config) -> Result<(), StartError> {
    Proxies::from_config(config)?;
    Ok(())
}

/// Listens on `ozone.s3g.http-address` and serves requests through `client`, whose user must be an S3
/// administrator. Fails if the configuration is invalid or the address cannot be bound.
pub fn start<'a>(
    config: &'a Config,
    net: &'a dyn Net,
    client: Client,
) -> BoxFuture<'a, Result<Server, StartError>> {
    Box::pin(async move {
        let listener = Listener::bind(config, net, ADDRESS_KEY, "S3").await?;
        let volume = config.get_str("ozone.s3g.volume.name")?;
        let layout =
            BucketLayoutProto::from_str_name(config.get_str("ozone.s3g.default.bucket.layout")?);
        let layout = layout.unwrap_or(BucketLayoutProto::ObjectStore);
        let memory = Memory::new(config.get_size("ozone.s3g.memory")?);
        let gateway = Gateway {
            users: Users::new(client),
            volume: volume.to_owned(),
            layout,
            memory: memory.clone(),
            deletions: Deletions::default(),
            exchanges: Admission::new("gateway_tokens", web_identity::EXCHANGES),
            streams: Admission::new("gateway_streams", listen::STREAMS),
        };
        let domains = Domains::new(&config.get_list("ozone.s3g.domain.name")?);
        let service = Arc::new(Dispatcher::new(gateway, domains));
        let audit = AuditLog::open(config, ("s3g", "S3GAudit"), listener.address().port()).await;
        let audit = audit.map_err(StartError::new)?;
        let proxies = Proxies::from_config(config)?;
        Ok(listener.serve(memory, move |mut request, ip, pending| {
            let origin = proxies.origin(ip, request.headers());
            request.extensions_mut().insert(origin);
            let ip = origin.address.unwrap_or(ip);
            let audit = audit.clone().map(|log| Audit { log, ip });
            handle(service.clone(), request, pending, audit)
        }))
    })
}

async fn handle(
    service: Arc<Dispatcher>,
    mut request: Request<Incoming>,
    response_pending: ResponsePending,
    audit: Option<Audit>,
) -> Result<Response<Counted<Body>>, NoResponse> {
    let (started, observer) = (Instant::now(), Observer::begin(request.extensions_mut()));
    let (method, target) = (request.method().clone(), request.uri().path().to_owned());
    let date = signature::date(&request);
    let work = async {
        let (mut parts, body) = request.into_parts();
        let is_secure = parts
            .extensions
            .get::<Origin>()
            .is_some_and(|it| it.is_secure);
        let resolved = service.domains.resolve(&mut parts, is_secure);
        let charge = Charge::begin(&mut parts.extensions);
        let line = audit.map(|audit| audit.begin(&parts));
        let has_body = !body.is_end_stream();
        let expects = parts.headers.contains_key(http::header::EXPECT);
        let body = RequestBody::new(body, expects, response_pending.clone());
        let response = match resolved {
            Ok(()) => service.answer(parts, observer.received(body)).await,
            Err(refusal) => Err(refusal),
        };
        let response = response.or_else(S3Error::to_http_response);
        let mut response = response.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot build the S3 response: returning 500");
            let mut broken = Response::new(Body::empty());
            *broken.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
            broken
        });
        add_error_details(&mut response, date.as_deref());
        xml::escape_controls(&mut response);
        charge.finish(&method, &mut response);
        // The body of a rejected request may never arrive, because the client may be waiting for "100 Continue". If the
        // body is empty, such a client (boto3) confuses this response with the next one.
        if (has_body && !response.status().is_success()) || (expects && !has_body) {
            let close = HeaderValue::from_static("close");
            response
                .headers_mut()
                .insert(http::header::CONNECTION, close);
        }
        add_common_headers(&mut response);
        audit::finish(line, &response);
        let status = response.status().as_u16();
        match response.status() == http::StatusCode::INTERNAL_SERVER_ERROR {
            true => tracing::warn!(%method, uri = target, status, "S3"),
            false => tracing::debug!(%method, uri = target, status, "S3"),
        }
        response
    };
    let response = request::begin("s3", work).await;
    observer.finish(response.status(), started.elapsed());
    if is_outcome_unknown(&response) {
        tracing::error!("closing the S3 connection: the outcome of a change is unknown");
        return Err(NoResponse);
    }
    // Shutdown does not wait for a streamed body: it may take long, and the client detects truncation.
    response_pending.set(response.body().bytes().is_some());
    Ok(response.map(|body| observer.sent(body)))
}

fn add_common_headers(response: &mut Response<Body>) {
    let headers = response.headers_mut();
    headers.insert(http::header::SERVER, HeaderValue::from_static("Ozone"));
    let id = request::current_id().unwrap_or_default();
    if let Ok(id) = HeaderValue::from_str(&id) {
        headers.insert("x-amz-request-id", id.clone());
        headers.insert("x-amz-id-2", id);
    }
}
