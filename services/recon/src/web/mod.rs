//! The HTTP front of Recon: the console's files, sign-in, and the checks that every request passes.

mod cookie;
mod key_cache;
mod oidc;
mod prometheus;
mod session;
mod share;
mod sign_outs;
#[cfg(test)]
mod tests;
mod visitor;

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ozone_admission::Admission;
use ozone_config::{Config, HostPort};
use ozone_http::Peer;
use ozone_security::origin::Proxies;
use ozone_telemetry::audit::AuditLog;

pub(crate) use self::key_cache::KeyCache;
pub(crate) use self::oidc::Flows;
pub(crate) use self::session::Sessions;
pub(crate) use self::share::SharedFile;
pub(crate) use self::sign_outs::SignOuts;
pub(crate) use self::visitor::Visitor;
use crate::api::openapi::{self, Route, Verb};
use crate::api::replies::Json;
use crate::api::{self, ApiError};
use crate::recon::Recon;

/// The path, the type and the content of each file of the console. `npm run build` in `services/recon/console/` writes them.
const FILES: [(&str, &str, &str); 4] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("../../console/bundle/index.html"),
    ),
    (
        "/app.js",
        "text/javascript; charset=utf-8",
        include_str!("../../console/bundle/app.js"),
    ),
    (
        "/app.css",
        "text/css; charset=utf-8",
        include_str!("../../console/bundle/app.css"),
    ),
    (
        "/icon.svg",
        "image/svg+xml",
        include_str!("../../console/bundle/icon.svg"),
    ),
];
const SESSION_PATH: &str = "/api/v1/session";
/// A response may replace these with stricter ones.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'self'; object-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The state that all requests share.
pub(crate) struct App {
    pub(crate) recon: Arc<Recon>,
    pub(crate) config: Config,
    /// Whether security is on.
    pub(crate) secure: bool,
    pub(crate) has_tls: bool,
    /// Where users reach the console, if it has a public name.
    pub(crate) public_url: Option<String>,
    pub(crate) proxies: Proxies,
    pub(crate) keys: Arc<KeyCache>,
    pub(crate) sessions: Sessions,
    pub(crate) flows: Flows,
    pub(crate) sign_outs: Arc<SignOuts>,
    pub(crate) shares: api::RecentShares,
    pub(crate) undeletes: Admission,
    pub(crate) audit: Option<AuditLog>,
}

fn api_routes() -> Vec<Route<Arc<App>>> {
    let describe = async |_: api::Call| Json(openapi::describe(api_routes()));
    let description = Route::new(Verb::Get, "/openapi.json", describe)
        .about("This description")
        .replies::<serde_json::Value>();
    let mut routes = api::routes();
    routes.extend(session::routes());
    routes.extend([oidc::route(), description]);
    routes
}

/// `monitoring` has the routes of every daemon.
pub(crate) fn router(app: App, monitoring: Router) -> Router {
    let app = Arc::new(app);
    let mut router = Router::new();
    for (path, kind, content) in FILES {
        router = router.route(
            path,
            get(move || async move { ([(header::CONTENT_TYPE, kind)], content) }),
        );
    }
    let monitoring = monitoring.route_layer(middleware::from_fn(guard_monitoring));
    let unknown = || async {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "no such page: docs/operations/monitoring.md lists the API",
        )
    };
    let routes = router
        .route("/sign-in/{issuer}", get(oidc::begin))
        .route("/sign-in/{issuer}/callback", get(oidc::finish))
        .route("/prom", get(prometheus::scrape))
        .route("/prom/targets", get(prometheus::discover))
        .nest(openapi::ROOT, openapi::router(api_routes()))
        .with_state(app.clone())
        .merge(monitoring)
        .fallback(unknown);
    routes.layer(middleware::from_fn_with_state(app, guard))
}

async fn guard_monitoring(request: Request, next: Next) -> Response {
    let visitor = request
        .extensions()
        .get::<Visitor>()
        .cloned()
        .unwrap_or_default();
    let admitted = match request.uri().path() {
        "/health" => Ok(()),
        _ => visitor.check_sees_cluster(),
    };
    match admitted {
        Ok(()) => next.run(request).await,
        Err(refusal) => refusal.into_response(),
    }
}

/// Identifies the visitor, and adds the protective headers.
async fn guard(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let mut response = match admit(&app, &head).await {
        Ok(visitor) => {
            head.extensions.insert(visitor);
            next.run(Request::from_parts(head, body)).await
        }
        Err(refusal) => refusal.into_response(),
    };
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

async fn admit(app: &App, head: &axum::http::request::Parts) -> Result<Visitor, ApiError> {
    let host = head
        .headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    // Otherwise any web page could point its own name at this port, and read everything (DNS rebinding).
    if !app.secure && !host.is_some_and(is_loopback) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "security is off, so Recon answers only as localhost or a loopback address",
        ));
    }
    if head.uri.path().starts_with(openapi::ROOT) {
        app.recon.wake().await;
    }
    let is_change = ![Method::GET, Method::HEAD].contains(&head.method);
    let mut visitor = app.sessions.identify(app, &head.headers).await?;
    if let Some(ConnectInfo(Peer(peer))) = head.extensions.get::<ConnectInfo<Peer>>() {
        visitor.origin = app.proxies.origin(*peer, &head.headers);
    }
    if let Some(path) = head.uri.path().strip_prefix(openapi::ROOT) {
        visitor.check_may_request(path, head.uri.query().is_some())?;
    }
    if is_change {
        visitor.check_may_change(&head.headers, head.uri.path() == SESSION_PATH)?;
    }
    Ok(visitor)
}

fn is_loopback(host: &str) -> bool {
    HostPort::parse_with(host, 0).is_ok_and(|address| crate::cluster::is_local(&address.host))
}
