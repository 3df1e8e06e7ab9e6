//! The HTTP/1.1 listener. It limits the number of connections and passes requests to `s3s`.

mod access_check;
mod audit;
mod operations;
mod preflight;
mod route;
mod unsupported_headers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ozone_client::Client;
use ozone_client::wire::om::BucketLayoutProto;
use ozone_common::audit::AuditLog;
use ozone_common::config::{Config, check_listener, listener_hint};
use ozone_common::metric;
use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_common::request;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, HttpError, StdError};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::unsigned::{Admission, unsigned};
use crate::auth::users::{SourceAddress, Users};
use crate::auth::{region, signature};
use crate::body::xml_digests;
use crate::error::{add_error_details, is_outcome_unknown};
use crate::gateway::Gateway;
use crate::gateway::deletions::Deletions;
use crate::http::chunks;
use crate::http::request_body::{RequestBody, ResponsePending};
use crate::http::stalled::StallGuard;
use crate::memory::Memory;
use crate::object::names::AnyBucketName;
use crate::server::access_check::AccessCheck;
use crate::server::audit::Audit;
use crate::server::route::CustomRoute;

const ADDRESS_KEY: &str = "ozone.s3g.http-address";
const MAX_CONNECTIONS: usize = 4096;
/// Time allowed for a request's headers, including idle time between requests.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept, for example at the file descriptor limit.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long transfers may continue after shutdown starts.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// How much longer shutdown waits for the response to a fully received request.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a gateway could not start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct S3Error(String);

/// Closes a connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("the outcome of a change is unknown")]
struct NoResponse;

fn start_error(error: impl std::fmt::Display) -> S3Error {
    S3Error(error.to_string())
}

/// A running gateway.
#[derive(Debug)]
pub struct S3Server {
    address: SocketAddr,
    stop: CancellationToken,
    abort: CancellationToken,
    connections: TaskTracker,
    accepting: JoinHandle<()>,
}

impl S3Server {
    /// Listens on `ozone.s3g.http-address` and serves requests through `client`, whose user must be an S3
    /// administrator. Fails if the configuration is invalid or the address cannot be bound.
    pub fn start<'a>(
        config: &'a Config,
        net: &'a dyn Net,
        client: Client,
    ) -> BoxFuture<'a, Result<Self, S3Error>> {
        Box::pin(async move {
            let wanted = config.get_address(ADDRESS_KEY).map_err(start_error)?;
            let resolving = wanted.clone();
            let resolved = tokio::task::spawn_blocking(move || resolving.resolve()).await;
            let address = resolved.map_err(start_error)?;
            let address = address.map_err(|e| S3Error(format!("{ADDRESS_KEY}: {wanted}: {e}")))?;
            let secure = config
                .get_bool("ozone.security.enabled")
                .map_err(start_error)?;
            check_listener(address, secure).map_err(|e| S3Error(format!("{ADDRESS_KEY}: {e}")))?;
            let fail = |e: std::io::Error| {
                let hint = listener_hint(ADDRESS_KEY, &e);
                S3Error(format!("cannot listen on {address} for S3: {e}: {hint}"))
            };
            let listener = net.bind(address).await.map_err(fail)?;
            let address = listener.local_addr().map_err(fail)?;
            let volume = config
                .get_str("ozone.s3g.volume.name")
                .map_err(start_error)?;
            let layout = config.get_str("ozone.s3g.default.bucket.layout");
            let layout = BucketLayoutProto::from_str_name(layout.map_err(start_error)?);
            let layout = layout.unwrap_or(BucketLayoutProto::ObjectStore);
            let memory = Memory::new(config.get_size("ozone.s3g.memory").map_err(start_error)?);
            let service = service(client, volume.to_owned(), layout, memory.clone());
            let (stop, abort) = (CancellationToken::new(), CancellationToken::new());
            let connections = TaskTracker::new();
            let audit = AuditLog::open(config, ("s3g", "S3GAudit"), address.port()).await;
            let acceptor = Acceptor {
                audit: audit.map_err(start_error)?,
                memory,
                service,
                stop: stop.clone(),
                abort: abort.clone(),
                connections: connections.clone(),
            };
            Ok(Self {
                address,
                stop,
                abort,
                connections,
                accepting: tokio::spawn(acceptor.run(listener)),
            })
        })
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting connections and finishes the requests already received. A client that lost the response to a
    /// write would repeat the write.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.stop.cancel();
            // The accept loop exits on `stop`.
            let _ = self.accepting.await;
            self.connections.close();
            if tokio::time::timeout(SHUTDOWN_GRACE, self.connections.wait())
                .await
                .is_err()
            {
                self.abort.cancel();
                self.connections.wait().await;
            }
        })
    }
}

fn service(client: Client, volume: String, layout: BucketLayoutProto, memory: Memory) -> S3Service {
    let users = Users::new(client);
    let gateway = Gateway {
        users: users.clone(),
        volume,
        layout,
        memory: memory.clone(),
        deletions: Deletions::default(),
    };
    let mut builder = S3ServiceBuilder::new(gateway.clone());
    builder.set_auth(users);
    builder.set_access(AccessCheck(memory));
    builder.set_route(CustomRoute(gateway));
    builder.set_validation(AnyBucketName);
    builder.build()
}

struct Acceptor {
    audit: Option<AuditLog>,
    memory: Memory,
    service: S3Service,
    stop: CancellationToken,
    abort: CancellationToken,
    connections: TaskTracker,
}

impl Acceptor {
    async fn run(self, listener: Box<dyn NetListener>) {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            let accepted = async {
                let permit = slots.clone().acquire_owned().await;
                (permit, listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = accepted => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let serving = self.serve(stream, peer);
                    self.connections.spawn(async move {
                        let _permit = permit;
                        serving.await;
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "S3 accept failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn serve(&self, stream: BoxStream, peer: SocketAddr) -> impl Future<Output = ()> + use<> {
        let audit = self.audit.clone().map(|log| Audit { log, ip: peer.ip() });
        let stream = StallGuard::new(stream, self.memory.clone());
        let service = self.service.clone();
        let (stop, abort) = (self.stop.clone(), self.abort.clone());
        async move {
            let response_pending = ResponsePending::default();
            let pending = response_pending.clone();
            let handler = service_fn(move |mut request: Request<Incoming>| {
                request.extensions_mut().insert(SourceAddress(peer.ip()));
                handle(service.clone(), request, pending.clone(), audit.clone())
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(stream), handler);
            tokio::pin!(connection);
            let served = tokio::select! {
                served = &mut connection => served,
                () = stop.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    tokio::select! {
                        served = &mut connection => served,
                        () = abort.cancelled() => {
                            if !response_pending.get() {
                                return;
                            }
                            let last = tokio::time::timeout(LAST_RESPONSE_TIMEOUT, connection).await;
                            last.unwrap_or(Ok(()))
                        }
                    }
                }
            };
            if let Err(error) = served {
                tracing::debug!(%error, "S3 connection ended");
            }
        }
    }
}

async fn handle(
    service: S3Service,
    request: Request<Incoming>,
    response_pending: ResponsePending,
    audit: Option<Audit>,
) -> Result<Response<Body>, NoResponse> {
    let started = Instant::now();
    let (method, target) = (request.method().clone(), request.uri().path().to_owned());
    let date = signature::date(&request);
    let work = async {
        let line = audit.map(|audit| audit.begin(&request));
        let (mut parts, body) = request.into_parts();
        let has_body = !body.is_end_stream();
        let expects = parts.headers.contains_key(http::header::EXPECT);
        let body = RequestBody::new(body, expects, response_pending.clone());
        let refusal =
            preflight::inspect(&parts).and_then(|()| signature::copy_query_headers(&mut parts));
        let response = match (region::error_response(&parts), refusal) {
            (Some(refused), _) => Ok(refused),
            (None, Ok(())) => {
                let body = chunks::bounded(&parts.headers, body);
                let body = xml_digests::watch(&mut parts, body);
                dispatch(&service, parts, body).await
            }
            (None, Err(refusal)) => refusal
                .to_http_response()
                .map_err(|error| error.to_string()),
        };
        let mut response = response.unwrap_or_else(|error| {
            tracing::error!(error, "cannot build the S3 response: returning 500");
            let mut broken = Response::new(Body::empty());
            *broken.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
            broken
        });
        add_error_details(&mut response, date.as_deref());
        // The body of a rejected request may never arrive, because the client may be waiting for "100 Continue". If the
        // body is empty, such a client (boto3) confuses this response with the next one.
        if (has_body && !response.status().is_success()) || (expects && !has_body) {
            let close = HeaderValue::from_static("close");
            response
                .headers_mut()
                .insert(http::header::CONNECTION, close);
        }
        add_common_headers(&mut response);
        audit::finish(line, response.status());
        let status = response.status().as_u16();
        match response.status() == http::StatusCode::INTERNAL_SERVER_ERROR {
            true => tracing::warn!(%method, target, status, "S3"),
            false => tracing::debug!(%method, target, status, "S3"),
        }
        response
    };
    let response = request::begin("s3", work).await;
    if is_outcome_unknown(&response) {
        tracing::error!("closing the S3 connection: the outcome of a change is unknown");
        return Err(NoResponse);
    }
    // Shutdown does not wait for a streamed body: it may take long, and the client detects truncation.
    response_pending.set(response.body().bytes().is_some());
    let status = response.status().as_u16().to_string();
    metrics::counter!(metric::S3_REQUESTS, "status" => status).increment(1);
    metrics::histogram!(metric::S3_REQUEST_SECONDS).record(started.elapsed().as_secs_f64());
    Ok(response)
}

/// Answers an unsigned request that matches no public operation with `AccessDenied`, whatever else is wrong with it.
async fn dispatch(
    service: &S3Service,
    mut parts: Parts,
    body: Body,
) -> Result<Response<Body>, String> {
    let is_unsigned = matches!(signature::find(&parts), Ok(signature::Signed::Anonymous));
    let admission = is_unsigned.then(|| Admission::watch(&mut parts.extensions));
    let response = service.call(Request::from_parts(parts, body)).await;
    let response = response.map_err(text)?;
    let is_unmatched = admission.is_some_and(|it| !it.is_granted());
    match is_unmatched && matches!(response.status().as_u16(), 400 | 405 | 500 | 501) {
        true => unsigned()
            .to_http_response()
            .map_err(|error| error.to_string()),
        false => Ok(response),
    }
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

fn text(error: HttpError) -> String {
    StdError::from(error).to_string()
}
