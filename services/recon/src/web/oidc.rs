//! Sign-in at an issuer of OpenID Connect, by the code flow with PKCE (docs/design/security.md).
//!
//! A cookie holds the verifier, from which the state and the nonce derive, so the flow can end at another Recon. The OM
//! redeems the code, and returns a temporary console key. The session is then like that of any other key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum_extra::extract::cookie::{Cookie, CookieJar, SameSite};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ozone_admission::{Admission, Limits};
use ozone_http::query;
use ozone_proto::sign_in::sign_in_request::Proof;
use ozone_proto::sign_in::{AuthorizationCode, ListedIssuer, SignInRequest};
use ozone_telemetry::audit::{Event, shortened};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use uuid::Uuid;

use super::App;
use super::session::{self, Key};
use super::visitor::{Visitor, equal, sign, unauthorized};
use crate::api::openapi::{Route, Verb};
use crate::api::replies::{IssuerChoice, IssuerChoices, Json};
use crate::api::{ApiError, Result};

const FLOW_COOKIE: &str = "ozone-sign-in";
const STATE: &str = "ozone sign-in state 1\n";
const NONCE: &str = "ozone sign-in nonce 1\n";
/// Deadline: the form for keys must not wait long for an OM that hangs.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Pacing: anyone can ask for the issuers.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// Anyone can send a code, which the OM passes on to the issuer.
const CODES: Limits = Limits {
    capacity: 4,
    queue: 256,
    wait: Duration::from_secs(30),
};

/// Bounds the work that guests cause at the OM.
pub(crate) struct Flows {
    listed: tokio::sync::Mutex<Option<(Instant, Vec<ListedIssuer>)>>,
    codes: Admission,
}

impl Default for Flows {
    fn default() -> Self {
        Self {
            listed: Default::default(),
            codes: Admission::new("console_codes", CODES),
        }
    }
}

/// Returns the issuers at which the console is registered.
async fn issuers(app: &App) -> Result<Vec<ListedIssuer>> {
    let list = async {
        let mut last = app.flows.listed.lock().await;
        if let Some((_, all)) = last.as_ref().filter(|(at, _)| at.elapsed() < LIST_INTERVAL) {
            return Ok::<_, ApiError>(all.clone());
        }
        let all = app.recon.client().await?.accounts().list_issuers().await?;
        Ok(last.insert((Instant::now(), all)).1.clone())
    };
    let listed = tokio::time::timeout(LIST_TIMEOUT, list).await;
    let mut all = listed.map_err(|_| ApiError::unavailable("no OM answers: try again"))??;
    all.retain(|it| {
        it.row
            .iter()
            .flat_map(|row| &row.issuer)
            .any(|it| !it.client_id.is_empty())
    });
    Ok(all)
}

pub(super) fn route() -> Route<Arc<App>> {
    Route::new(Verb::Get, "/session/issuers", choices)
        .about("The issuers at which a visitor can sign in now")
        .replies::<IssuerChoices>()
}

async fn choices(State(app): State<Arc<App>>) -> Json<IssuerChoices> {
    // The cookie of a flow must belong to the host of its redirect URI.
    let base = app.public_url.as_deref().unwrap_or(".");
    let choice = |it: ListedIssuer| IssuerChoice {
        url: format!("{base}/sign-in/{}", it.name),
        name: it.name,
    };
    let all = match session::has_leader(&app) {
        true => issuers(&app).await.unwrap_or_default(),
        false => Vec::new(),
    };
    Json(IssuerChoices {
        issuers: all.into_iter().map(choice).collect(),
    })
}

/// Each issuer has its own, so that one cannot obtain the code of another.
fn redirect_uri(app: &App, headers: &HeaderMap, issuer: &str) -> String {
    let base = app.public_url.clone().unwrap_or_else(|| {
        let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
        let scheme = if session::is_encrypted(app, headers) {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{}", host.unwrap_or_default())
    });
    format!("{base}/sign-in/{issuer}/callback")
}

/// A browser shows the reply as a page.
fn page(error: &ApiError) -> Response {
    (error.status, format!("The sign-in has failed: {error}\n")).into_response()
}

/// Sends the browser to the issuer.
pub(super) async fn begin(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Response {
    let verifier = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
    let url = match authorization_url(&app, &headers, &name, &verifier).await {
        Ok(url) => url,
        Err(error) => return page(&error),
    };
    // `Lax`, because the browser returns from another site.
    let cookie = Cookie::build((FLOW_COOKIE, verifier))
        .path("/")
        .http_only(true)
        .same_site(SameSite::Lax)
        .secure(session::is_encrypted(&app, &headers));
    (CookieJar::new().add(cookie), Redirect::to(&url)).into_response()
}

async fn authorization_url(
    app: &App,
    headers: &HeaderMap,
    name: &str,
    verifier: &str,
) -> Result<String> {
    let found = issuers(app).await?.into_iter().find(|it| it.name == name);
    let row = found
        .and_then(|it| it.row)
        .ok_or_else(|| ApiError::not_found("this issuer"))?;
    let (issuer, published) = (
        row.issuer.unwrap_or_default(),
        row.published.unwrap_or_default(),
    );
    let scopes = format!("openid profile email {}", issuer.scopes.join(" "));
    let challenge = URL_SAFE_NO_PAD.encode(ozone_security::digest(verifier.as_bytes()));
    let fields = [
        ("response_type", "code"),
        ("client_id", &issuer.client_id),
        ("redirect_uri", &redirect_uri(app, headers, name)),
        ("scope", scopes.trim_end()),
        ("state", &sign(verifier, STATE, name)?),
        ("nonce", &sign(verifier, NONCE, name)?),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ]
    .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
    let endpoint = published.authorization_endpoint;
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    Ok(format!("{endpoint}{separator}{}", fields.join("&")))
}

/// Receives the browser from the issuer, and begins its session.
pub(super) async fn finish(
    State(app): State<Arc<App>>,
    Path(name): Path<String>,
    Extension(visitor): Extension<Visitor>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let event = Event {
        user: shortened(&format!("issuer {name}")),
        ip: visitor.origin.address,
        op: "SIGN_IN_AT_ISSUER".to_owned(),
        params: json!({}),
        failure: None,
    };
    let line = app.audit.as_ref().map(|log| log.begin(event));
    let sender = visitor.origin.address.map(|it| it.to_string());
    let outcome = match app
        .flows
        .codes
        .acquire(&sender.unwrap_or_default(), 1)
        .await
    {
        Ok(_turn) => redeem(&app, &name, &uri, &headers).await,
        Err(_) => Err(ApiError::unavailable("too many sign-ins wait: try again")),
    };
    if let Some(line) = line {
        line.finish(outcome.as_ref().err().map(ToString::to_string));
    }
    match outcome {
        Ok(cookies) => {
            let removal = Cookie::build(FLOW_COOKIE).path("/").removal();
            (cookies.add(removal), Redirect::to("../../")).into_response()
        }
        Err(error) => page(&error),
    }
}

async fn redeem(app: &App, name: &str, uri: &Uri, headers: &HeaderMap) -> Result<CookieJar> {
    let mut fields = query(uri);
    let mut field = |name: &str| fields.remove(name).unwrap_or_default();
    let cookies = CookieJar::from_headers(headers);
    let verifier = cookies.get(FLOW_COOKIE).map_or("", Cookie::value);
    // Otherwise another site could sign the visitor in as its own user.
    if verifier.is_empty() || !equal(&field("state"), &sign(verifier, STATE, name)?) {
        return Err(unauthorized(
            "this browser has not begun it: start again at the console",
        ));
    }
    let code = field("code");
    if code.is_empty() {
        let reason = shortened(&format!(
            "{} {}",
            field("error"),
            field("error_description")
        ));
        return Err(unauthorized(&format!(
            "the issuer has refused it: {reason}"
        )));
    }
    let request = SignInRequest {
        proof: Some(Proof::Code(AuthorizationCode {
            issuer: name.to_owned(),
            code,
            verifier: verifier.to_owned(),
            nonce: sign(verifier, NONCE, name)?,
            redirect_uri: redirect_uri(app, headers, name),
        })),
        seconds: app
            .sessions
            .lifetime
            .as_secs()
            .try_into()
            .unwrap_or(u32::MAX),
        ..Default::default()
    };
    app.recon.wake().await;
    let issued = app
        .recon
        .client()
        .await?
        .accounts()
        .sign_in(request)
        .await?;
    let key = Key {
        access_key: issued.access_id,
        secret: issued.secret,
    };
    Ok(session::open(app, headers, key).await?.0)
}
