//! Sign-in with a console key or an S3 key (docs/operations/monitoring.md).
//!
//! A browser gets a session cookie, and a token that each change must repeat in a header. A tool sends the key with each
//! request, by basic authentication.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum_extra::extract::cookie::{Cookie, CookieJar, SameSite};
use base64::Engine;
use futures::future::OptionFuture;
use ozone_common::audit::Event;
use ozone_common::caller::Caller;
use ozone_model::KeyKind;
use ozone_proto::monitor::{StandingRequest, StandingResponse};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use uuid::Uuid;

use super::App;
use super::visitor::{User, Visitor, equal, unauthorized};
use crate::api::openapi::{Route, SESSION_COOKIE, Verb};
use crate::api::replies::{Json, SessionInfo};
use crate::api::{Result, parse_body, within_deadline};
use crate::cluster::Service;

/// How long a session lasts after its key was deleted or its user has lost a role.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for that check. The console must stay usable while the OM hangs.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for a change, which fails without the check.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Slows down guessing.
const REFUSAL_DELAY: Duration = Duration::from_millis(300);
const MAX_SESSIONS_PER_USER: usize = 32;

/// A permanent S3 key.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Key {
    pub(super) access_key: String,
    pub(super) secret: String,
}

impl Key {
    fn is_limited(&self, app: &App) -> bool {
        app.secure && KeyKind::of(&self.access_key) != Some(KeyKind::Console)
    }
}

/// A cookie must never name the session of a tool: that would test a secret without the delay and the audit line.
#[derive(Clone, PartialEq, Eq, Hash)]
enum SessionId {
    Browser(String),
    Tool(Key),
}

#[derive(Clone)]
struct Session {
    user: User,
    token: String,
    began: Instant,
    checked: Instant,
}

fn random_text() -> String {
    Uuid::new_v4().simple().to_string()
}

/// Returns `None` if the key is wrong, and an error if the OM cannot tell.
async fn verify(app: &App, key: &Key) -> Result<Option<User>> {
    let fits = |secret: &str| equal(secret, &key.secret);
    verify_by(app, &key.access_key, &fits).await
}

/// Like [`verify`], for any proof of the secret.
pub(super) async fn verify_by(
    app: &App,
    access_key: &str,
    fits: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Option<User>> {
    let found = match app
        .recon
        .client()
        .await?
        .objects()
        .lookup_s3_secret(access_key)
        .await
    {
        Err(error) if error.om_status() == Some(ozone_proto::om::Status::InvalidRequest) => {
            return Ok(None);
        }
        found => found?,
    };
    let Some(secret) = found.secret_key else {
        return Ok(None);
    };
    // A temporary key is valid only with its token, and within its policy.
    if !fits(&secret) || found.expires_ms.is_some() || found.policy.is_some() {
        return Ok(None);
    }
    let key = Key {
        access_key: access_key.to_owned(),
        secret,
    };
    let user = found.user.unwrap_or_else(|| key.access_key.clone());
    let request = StandingRequest { user: user.clone() };
    let standing = within_deadline(
        app.recon
            .probe
            .om_leader(&app.recon.seen())?
            .get_standing(request),
    )
    .await?;
    let caller = ozone_kv::blocking(move || Caller::named(&user)).await?;
    Ok(Some(User {
        caller,
        standing,
        is_cached: false,
        is_limited: key.is_limited(app),
        key,
    }))
}

fn has_leader(app: &App) -> bool {
    app.recon.seen().leader(Service::Om).is_some()
}

/// Like [`verify`], but accepts the cached key of an administrator if the OM cannot tell.
async fn verify_or_use_cache(app: &App, key: &Key) -> Result<Option<User>> {
    let Some(owner) = app.keys.owner(&key.access_key, &key.secret) else {
        return verify(app, key).await;
    };
    if has_leader(app)
        && let Ok(verdict) = verify(app, key).await
    {
        return Ok(verdict);
    }
    Ok(Some(User {
        caller: ozone_kv::blocking(move || Caller::named(&owner)).await?,
        standing: StandingResponse {
            administrator: true,
            reads_all: false,
        },
        is_cached: true,
        is_limited: key.is_limited(app),
        key: key.clone(),
    }))
}

/// Like [`verify_or_use_cache`], with a line in the audit log, and a wrong key is an error.
async fn require(app: &App, key: &Key) -> Result<User> {
    let wrong =
        "the key is wrong or temporary: `ozone s3 createkey --console` makes a permanent one";
    let (action, check) = (("SIGN_IN", json!({})), verify_or_use_cache(app, key));
    audited(app, action, &key.access_key, wrong, check).await
}

/// Runs the check of a key with a line in the audit log. A wrong key gets the message `wrong`, after a delay.
pub(super) async fn audited(
    app: &App,
    (op, params): (&str, Value),
    access_key: &str,
    wrong: &str,
    check: impl Future<Output = Result<Option<User>>>,
) -> Result<User> {
    let user = ozone_common::audit::shortened(access_key);
    let event = Event {
        user,
        ip: None,
        op: op.to_owned(),
        params,
        failure: None,
    };
    let line = app.audit.as_ref().map(|log| log.begin(event));
    let user = check
        .await
        .and_then(|user| user.ok_or_else(|| unauthorized(wrong)));
    if let Some(line) = line {
        line.finish(user.as_ref().err().map(ToString::to_string));
    }
    if user.is_err() {
        tokio::time::sleep(REFUSAL_DELAY).await;
    }
    user
}

fn basic_key(headers: &HeaderMap) -> Option<Key> {
    let encoded = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Basic ")?;
    let text = String::from_utf8(
        base64::engine::general_purpose::STANDARD
            .decode(encoded)
            .ok()?,
    )
    .ok()?;
    let (access_key, secret) = text.split_once(':')?;
    Some(Key {
        access_key: access_key.to_owned(),
        secret: secret.to_owned(),
    })
}

fn session_id(headers: &HeaderMap) -> Option<SessionId> {
    let cookies = CookieJar::from_headers(headers);
    Some(SessionId::Browser(
        cookies.get(SESSION_COOKIE)?.value().to_owned(),
    ))
}

/// The sessions by id. They end with the process.
pub(crate) struct Sessions {
    lifetime: Duration,
    open: Mutex<HashMap<SessionId, Session>>,
}

impl Sessions {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self {
            lifetime,
            open: Mutex::default(),
        }
    }

    /// Fails only for a wrong key. A session that has ended counts as none.
    pub(super) async fn identify(
        &self,
        app: &App,
        headers: &HeaderMap,
        is_change: bool,
    ) -> Result<Visitor> {
        let timeout = if is_change {
            CHANGE_TIMEOUT
        } else {
            RECHECK_TIMEOUT
        };
        let guest = Visitor::guest(app);
        let Some(key) = basic_key(headers) else {
            let id = session_id(headers);
            let resumed = OptionFuture::from(id.as_ref().map(|id| self.resume(app, id, timeout)));
            return Ok(resumed.await.flatten().unwrap_or(guest));
        };
        // A tool has a session too, so that Prometheus still gets the findings while no OM leads.
        let id = SessionId::Tool(key.clone());
        if let Some(visitor) = self.resume(app, &id, timeout).await {
            return Ok(Visitor {
                token: None,
                ..visitor
            });
        }
        let user = require(app, &key).await?;
        self.begin(id, user.clone());
        Ok(Visitor {
            is_unconfirmed: user.is_cached,
            user: Some(user),
            ..guest
        })
    }

    /// Returns the visitor of a session that has not ended. Each request checks the key until one check has succeeded.
    async fn resume(&self, app: &App, id: &SessionId, timeout: Duration) -> Option<Visitor> {
        let is_alive = |session: &&Session| session.began.elapsed() < self.lifetime;
        let mut session = self.open.lock().get(id).filter(is_alive)?.clone();
        let (asked, mut is_unconfirmed) = (Instant::now(), false);
        let is_due = session.user.is_cached || session.checked.elapsed() >= RECHECK_INTERVAL;
        if is_due && !has_leader(app) {
            is_unconfirmed = true;
        } else if is_due {
            let verdict = tokio::time::timeout(timeout, verify(app, &session.user.key)).await;
            match verdict {
                Ok(Ok(Some(user))) => {
                    (session.user, session.checked) = (user, asked);
                    self.open.lock().get_mut(id)?.clone_from(&session);
                }
                Ok(Ok(None)) => return self.open.lock().remove(id).and(None),
                _ => is_unconfirmed = true,
            }
        }
        Some(Visitor {
            user: Some(session.user),
            token: Some(session.token),
            is_unconfirmed,
            ..Visitor::guest(app)
        })
    }

    /// Returns the token of the new session.
    fn begin(&self, id: SessionId, user: User) -> String {
        let token = random_text();
        let mut open = self.open.lock();
        open.retain(|_, session| session.began.elapsed() < self.lifetime);
        let own = open
            .iter()
            .filter(|(_, session)| session.user.caller.user == user.caller.user);
        let oldest = own
            .clone()
            .min_by_key(|(_, session)| session.began)
            .map(|(id, _)| id.clone());
        if let Some(oldest) = oldest.filter(|_| own.count() >= MAX_SESSIONS_PER_USER) {
            open.remove(&oldest);
        }
        let now = Instant::now();
        open.insert(
            id,
            Session {
                user,
                token: token.clone(),
                began: now,
                checked: now,
            },
        );
        token
    }
}

pub(super) fn routes() -> [Route<Arc<App>>; 3] {
    [
        Route::new(Verb::Get, "/session", show).about("The visitor and its rights"),
        Route::new(Verb::Post, "/session", sign_in)
            .about("Signs in, and sets the session cookie")
            .takes::<Key>(),
        Route::new(Verb::Delete, "/session", sign_out).about("Signs out"),
    ]
    .map(Route::replies::<SessionInfo>)
}

async fn show(Extension(visitor): Extension<Visitor>) -> Json<SessionInfo> {
    Json(visitor.session())
}

async fn sign_in(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<(CookieJar, Json<SessionInfo>)> {
    let key: Key = parse_body(&body)?;
    let (user, id) = (require(&app, &key).await?, random_text());
    let token = app
        .sessions
        .begin(SessionId::Browser(id.clone()), user.clone());
    let is_encrypted = app.has_tls
        || headers
            .get("x-forwarded-proto")
            .is_some_and(|scheme| scheme == "https");
    let cookie = Cookie::build((SESSION_COOKIE, id))
        .path("/")
        .http_only(true)
        .same_site(SameSite::Strict)
        .secure(is_encrypted);
    let visitor = Visitor {
        user: Some(user),
        token: Some(token),
        ..Visitor::guest(&app)
    };
    Ok((CookieJar::new().add(cookie), Json(visitor.session())))
}

async fn sign_out(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> (CookieJar, Json<SessionInfo>) {
    if let Some(id) = session_id(&headers) {
        app.sessions.open.lock().remove(&id);
    }
    let removal = Cookie::build(SESSION_COOKIE).path("/").removal();
    (
        CookieJar::new().add(removal),
        Json(Visitor::guest(&app).session()),
    )
}
