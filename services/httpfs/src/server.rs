//! Starts the gateway, and takes each request through authentication to its handler, the audit log and the metrics.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderValue, Method, Request, header};
use hyper::body::{Body as _, Incoming};
use ozone_client::{Client, Ofs};
use ozone_common::net::Net;
use ozone_config::Config;
use ozone_config::public::has_web_tls;
use ozone_gateway::{
    Listener, Memory, NoResponse, RequestBody, ResponsePending, Server, StartError, Ticket,
};
use ozone_telemetry::audit::{AuditLog, Event, shortened};
use ozone_telemetry::metric;
use ozone_telemetry::request;
use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::auth::{Authenticator, Login};
use crate::call::{Call, Gateway};
use crate::error::{Exception, RemoteError, Result};
use crate::ops;
use crate::query::Query;
use crate::reply::{self, Reply};

const ADDRESS_KEY: &str = "ozone.httpfs.http-address";
const PREFIX: &str = "/webhdfs/v1";
/// The parameters in the audit log. Others may hold tokens and the values of attributes.
const AUDITED: [&str; 13] = [
    "doas",
    "data",
    "fileid",
    "destination",
    "sources",
    "recursive",
    "newlength",
    "permission",
    "owner",
    "group",
    "aclspec",
    "xattr.name",
    "snapshotname",
];

/// Listens on `ozone.httpfs.http-address` and serves requests through `client`, which must be allowed to act for other
/// users. Fails if the configuration is invalid or the address cannot be bound.
pub fn start<'a>(
    config: &'a Config,
    net: &'a dyn Net,
    client: Client,
) -> BoxFuture<'a, Result<Server, StartError>> {
    Box::pin(async move {
        let listener = Listener::bind(config, net, ADDRESS_KEY, "HttpFS").await?;
        ozone_telemetry::metrics_handle().map_err(StartError::new)?;
        let (own, host) = (config.clone(), config.get_address(ADDRESS_KEY)?.host);
        let health = client.health_check();
        let authenticator =
            tokio::task::spawn_blocking(move || Authenticator::new(&own, client, host)).await;
        let gateway = Arc::new(Gateway {
            authenticator: authenticator.map_err(StartError::new)??,
            memory: Memory::new(config.get_size("ozone.httpfs.memory")?),
            health,
            has_tls: has_web_tls(config)?,
            is_read_only: !config
                .get_str("httpfs.access.mode")?
                .eq_ignore_ascii_case("read-write"),
            shared_tmp: config.get_bool("ozone.om.enable.ofs.shared.tmp.dir")?,
            defaults: ops::defaults_of(config)?,
        });
        let audit =
            AuditLog::open(config, ("httpfs", "HttpFSAudit"), listener.address().port()).await;
        let audit = audit.map_err(StartError::new)?;
        Ok(
            listener.serve(gateway.memory.clone(), move |request, ip, pending| {
                let connection = Connection {
                    gateway: gateway.clone(),
                    audit: audit.clone(),
                    ip,
                    pending,
                };
                request::begin("httpfs", connection.handle(request))
            }),
        )
    })
}

struct Connection {
    gateway: Arc<Gateway>,
    audit: Option<AuditLog>,
    ip: IpAddr,
    pending: ResponsePending,
}

impl Connection {
    async fn handle(self, request: Request<Incoming>) -> Result<Reply, NoResponse> {
        let (started, (head, body)) = (Instant::now(), request.into_parts());
        if head.uri.path() == "/health" {
            let (status, report) = (self.gateway.health)().await.response();
            let mut reply = reply::document(&report);
            *reply.status_mut() = status;
            return Ok(reply);
        }
        if head.uri.path() == "/prom" {
            let text = ozone_telemetry::render_metrics().await;
            return Ok(reply::typed(ozone_telemetry::METRICS_TYPE, text));
        }
        let (has_body, is_read) = (!body.is_end_stream(), head.method == Method::GET);
        let body = RequestBody::new(
            body,
            head.headers.contains_key(header::EXPECT),
            self.pending.clone(),
        );
        let (query, path) = (Query::of(&head.uri), path_of(&head).unwrap_or_default());
        let op = ops::find(&head.method, &query).map_or("UNKNOWN", |operation| operation.name);
        let login = self
            .gateway
            .authenticator
            .login(&head.headers, &query, self.ip)
            .await;
        let line = self
            .audit
            .as_ref()
            .map(|log| log.begin(self.event(login.as_ref().ok(), op, &path, &query)));
        let (outcome, headers) = match login {
            Ok(login) => (
                self.dispatch(&login, head, query, body).await,
                login.headers,
            ),
            Err(refusal) => (Err(refusal), http::HeaderMap::new()),
        };
        if let Some(line) = line {
            let false_rename = outcome
                .as_ref()
                .ok()
                .and_then(|reply| reply.extensions().get::<ops::NoEffect>());
            let error = outcome.as_ref().err().map(|error| error.message.clone());
            line.finish(error.or(false_rename.map(|reason| reason.0.clone())));
        }
        let mut reply = outcome.or_else(|error| error_reply(&error, op, &path))?;
        let status = reply.status();
        let all = reply.headers_mut();
        all.extend(headers);
        all.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        all.insert(
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        );
        // The client may wait for "100 Continue", and never send the body.
        if has_body && !status.is_success() {
            all.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Shutdown does not wait for a download.
        self.pending.set(!is_read);
        tracing::debug!(op, path, %status, "HttpFS");
        metrics::counter!(metric::HTTPFS_REQUESTS, "op" => op, "status" => status.as_u16().to_string()).increment(1);
        metrics::histogram!(metric::HTTPFS_REQUEST_SECONDS, "op" => op)
            .record(started.elapsed().as_secs_f64());
        Ok(reply)
    }

    async fn dispatch(
        &self,
        login: &Login,
        head: Parts,
        query: Query,
        body: RequestBody,
    ) -> Result<Reply> {
        // Hadoop's `AuthenticatedURL` logs in this way.
        if head.method == Method::OPTIONS {
            return Ok(reply::empty());
        }
        let (gateway, path) = (self.gateway.clone(), path_of(&head)?);
        let operation = ops::find(&head.method, &query)?;
        if gateway.is_read_only && operation.changes_files() {
            return Err(
                Exception::AccessControl.with("This gateway is read-only: see httpfs.access.mode")
            );
        }
        let client = gateway
            .authenticator
            .client_for(login, &query, self.ip)
            .await?;
        let ticket = head.extensions.get::<Ticket>().cloned();
        let ticket = ticket.ok_or_else(|| Exception::Internal.with("The request has no ticket"))?;
        ticket
            .admit(&client.caller().user, operation.work())
            .await?;
        let ofs = Ofs::new(client, gateway.shared_tmp);
        let call = Call {
            path: ofs.path(&path)?,
            proof: login.proof,
            gateway,
            ofs,
            query,
            head,
            body,
            ticket,
        };
        (operation.run)(call).await
    }

    fn event(&self, login: Option<&Login>, op: &str, path: &str, query: &Query) -> Event {
        let mut params = json!({ "path": shortened(path), "requestId": request::current_id() });
        for name in AUDITED {
            if let Some(value) = query.get(name) {
                params[name] = shortened(value).into();
            }
        }
        Event {
            user: login.map(|login| login.user.clone()).unwrap_or_default(),
            ip: Some(self.ip),
            op: op.to_owned(),
            params,
            failure: None,
        }
    }
}

fn path_of(head: &Parts) -> Result<String> {
    let path = head
        .uri
        .path()
        .strip_prefix(PREFIX)
        .filter(|path| path.is_empty() || path.starts_with('/'));
    let path = path.and_then(|path| percent_decode_str(path).decode_utf8().ok());
    let invalid = || {
        Exception::IllegalArgument.with(format!("Expected {PREFIX}/VOLUME/BUCKET/PATH in UTF-8"))
    };
    Ok(path.ok_or_else(invalid)?.into_owned())
}

fn error_reply(error: &RemoteError, op: &str, path: &str) -> Result<Reply, NoResponse> {
    let mut reply = reply::document(&error.to_json(path));
    *reply.status_mut() = error.exception.status();
    if reply.status().is_server_error() {
        tracing::warn!(
            op,
            path,
            error = error.message,
            "a request to HttpFS has failed"
        );
    }
    if error.exception == Exception::UnknownOutcome {
        return Err(NoResponse);
    }
    if error.exception == Exception::Unauthenticated {
        reply.headers_mut().insert(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static("Negotiate"),
        );
    }
    Ok(reply)
}
