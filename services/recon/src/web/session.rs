//! Sign-in with a console key or an S3 key (docs/operations/monitoring.md).
//!
//! A browser gets a session cookie, and a token that each change must repeat in a header. A tool sends the key with each
//! request, by basic authentication. A session is valid on every Recon: its [cookie] is signed, and the OM records its sign-out.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum_extra::extract::cookie::{Cookie, CookieJar, SameSite};
use base64::Engine;
use ozone_common::caller::Caller;
use ozone_model::{KeyKind, sign_outs};
use ozone_proto::monitor::{StandingRequest, StandingResponse};
use ozone_telemetry::audit::Event;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use uuid::Uuid;

use super::App;
use super::cookie::{self, SignedCookie};
use super::key_cache::{CachedKey, digest};
use super::visitor::{User, Visitor, equal, unauthorized, unconfirmed};
use crate::api::openapi::{Route, SESSION_COOKIE, Verb};
use crate::api::replies::{Json, SessionInfo};
use crate::api::{ApiError, Result, parse_body, within_deadline};
use crate::cluster::Service;

/// Deadline for the OM's answer about a session.
const OM_TIMEOUT: Duration = Duration::from_secs(5);
/// Pacing: a request that waits for the OM looks so often whether that still leads.
const LEADER_POLL: Duration = Duration::from_millis(100);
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

/// A visitor's evidence that it has a key.
#[derive(Clone, Copy)]
enum Proof<'a> {
    Secret(&'a Key),
    Cookie(&'a SignedCookie<'a>),
}

impl<'a> Proof<'a> {
    fn access_key(self) -> &'a str {
        match self {
            Self::Secret(key) => &key.access_key,
            Self::Cookie(cookie) => &cookie.access_key,
        }
    }

    fn fits_secret(self, secret: &str) -> bool {
        match self {
            Self::Secret(key) => equal(secret, &key.secret),
            Self::Cookie(cookie) => cookie.fits_secret(secret),
        }
    }

    fn fits_cache(self, cached: &CachedKey) -> bool {
        match self {
            Self::Secret(key) => equal(&cached.digest, &digest(&cached.salt, &key.secret)),
            Self::Cookie(cookie) => cookie.fits_digest(&cached.digest),
        }
    }

    fn has_ended(self, signed_out: Option<&[u64]>) -> bool {
        matches!(self, Self::Cookie(cookie) if signed_out.is_none_or(|it| sign_outs::covers(it, cookie.session)))
    }
}

fn is_limited(app: &App, access_key: &str) -> bool {
    app.secure && KeyKind::of(access_key) != Some(KeyKind::Console)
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
    /// The key that was shown to this Recon. `None` if the session began at another.
    key: Option<Key>,
    began: Instant,
    checked: Instant,
}

impl Session {
    /// A session ends with its key, also while no OM answers.
    fn is_alive(&self, lifetime: Duration, now_ms: u64) -> bool {
        self.began.elapsed() < lifetime && self.user.expires_ms.is_none_or(|it| now_ms < it)
    }
}

/// Returns `None` if the proof is wrong or has ended, and an error if the OM cannot tell.
async fn verify(app: &App, proof: Proof<'_>) -> Result<Option<User>> {
    let fits = |secret: &str| proof.fits_secret(secret);
    let user = verify_by(app, proof.access_key(), &fits).await?;
    Ok(user.filter(|it| !proof.has_ended(it.signed_out.as_deref())))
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
        .accounts()
        .lookup_s3_secret(access_key)
        .await
    {
        Err(error) if error.om_status() == Some(ozone_proto::om::Status::InvalidRequest) => {
            return Ok(None);
        }
        found => found?,
    };
    let signed_out = found.records_sign_outs().then_some(found.signed_out);
    let Some(secret) = found.secret_key else {
        app.keys.forget(access_key);
        return Ok(None);
    };
    // A temporary key is valid only with its token, and within its policy.
    let expires_ms = found.expires_ms.map(i64::unsigned_abs);
    let has_expired = expires_ms.is_some_and(|it| it <= app.recon.now_ms());
    if !fits(&secret) || has_expired || found.session_token.is_some() || found.policy.is_some() {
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
    if !standing.administrator {
        app.keys.forget(access_key);
    }
    let caller = ozone_kv::blocking(move || Caller::try_named(&user)).await??;
    Ok(Some(User {
        caller,
        standing,
        signed_out,
        is_limited: is_limited(app, access_key),
        key: Some(key),
        expires_ms,
        signing_key: found.signing_key,
    }))
}

pub(super) fn has_leader(app: &App) -> bool {
    app.recon.seen().leader(Service::Om).is_some()
}

/// Returns once Recon sees no leading OM. The console must stay usable while the OM hangs.
async fn loss_of_leader(app: &App) {
    while has_leader(app) {
        tokio::time::sleep(LEADER_POLL).await;
    }
}

/// Like [`verify`], but accepts the cached key of an administrator if the OM cannot tell.
async fn verify_or_use_cache(app: &App, proof: Proof<'_>) -> Result<Option<User>> {
    let cached = app
        .keys
        .get(proof.access_key())
        .filter(|it| proof.fits_cache(it));
    // A browser repeats its cookie with each request, and none must wait for an absent OM.
    if has_leader(app) || (cached.is_none() && matches!(proof, Proof::Secret(_))) {
        let verdict = verify(app, proof).await;
        if verdict.is_ok() || cached.is_none() {
            return verdict;
        }
    }
    let CachedKey {
        user, signed_out, ..
    } = cached.ok_or_else(unconfirmed)?;
    if proof.has_ended(signed_out.as_deref()) {
        return Ok(None);
    }
    Ok(Some(User {
        caller: ozone_kv::blocking(move || Caller::try_named(&user)).await??,
        standing: StandingResponse {
            administrator: true,
            reads_all: false,
        },
        signed_out,
        is_limited: is_limited(app, proof.access_key()),
        key: None,
        expires_ms: None,
        signing_key: None,
    }))
}

/// Like [`verify_or_use_cache`], with a line in the audit log, and a wrong key is an error.
async fn require(app: &App, proof: Proof<'_>) -> Result<User> {
    let (op, wrong) = match proof {
        Proof::Secret(_) => (
            "SIGN_IN",
            "the key is wrong or temporary: `ozone s3 createkey --console` makes a permanent one",
        ),
        Proof::Cookie(_) => ("RESUME_SESSION", "the session has ended: sign in again"),
    };
    let check = verify_or_use_cache(app, proof);
    audited(app, (op, json!({})), proof.access_key(), wrong, check).await
}

/// Runs the check of a key with a line in the audit log. A wrong key gets the message `wrong`, after a delay.
pub(super) async fn audited(
    app: &App,
    (op, params): (&str, Value),
    access_key: &str,
    wrong: &str,
    check: impl Future<Output = Result<Option<User>>>,
) -> Result<User> {
    let user = ozone_telemetry::audit::shortened(access_key);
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

fn cookie_of(headers: &HeaderMap) -> Option<String> {
    let cookies = CookieJar::from_headers(headers);
    Some(cookies.get(SESSION_COOKIE)?.value().to_owned())
}

/// The sessions that this process has verified.
pub(crate) struct Sessions {
    pub(super) lifetime: Duration,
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
    pub(super) async fn identify(&self, app: &App, headers: &HeaderMap) -> Result<Visitor> {
        // A tool has a session too, so that Prometheus still gets the findings while no OM leads.
        if let Some(key) = basic_key(headers) {
            let id = SessionId::Tool(key.clone());
            return match self.resume(app, &id, None).await {
                Some(visitor) => Ok(visitor),
                None => {
                    Ok(self.begin(app, id, require(app, Proof::Secret(&key)).await?, Some(key)))
                }
            };
        }
        let guest = Visitor::guest(app);
        let Some(text) = cookie_of(headers) else {
            return Ok(guest);
        };
        let (id, signed) = (SessionId::Browser(text.clone()), SignedCookie::parse(&text));
        if signed.as_ref().is_some_and(|it| self.has_ended(app, it)) {
            return Ok(guest);
        }
        let resumed = self.resume(app, &id, signed.as_ref()).await;
        let visitor = match (resumed, &signed) {
            (Some(visitor), _) => visitor,
            (None, None) => return Ok(guest),
            (None, Some(cookie)) => match require(app, Proof::Cookie(cookie)).await {
                Ok(user) => self.begin(app, id, user, None),
                Err(error) => {
                    return Ok(Visitor {
                        is_unconfirmed: error.status != StatusCode::UNAUTHORIZED,
                        ..guest
                    });
                }
            },
        };
        Ok(Visitor {
            token: Some(cookie::csrf_token(&text)?),
            ..visitor
        })
    }

    /// Whether the end of a session is known without an OM.
    fn has_ended(&self, app: &App, cookie: &SignedCookie<'_>) -> bool {
        let cached = app
            .keys
            .get(&cookie.access_key)
            .and_then(|it| it.signed_out);
        cookie.age(app.recon.now_ms()) >= self.lifetime
            || app.sign_outs.is_unsent(cookie)
            || cached.is_some_and(|it| sign_outs::covers(&it, cookie.session))
    }

    /// Returns the visitor of a known session that has not ended. Each request asks the OM, so that a change of rights
    /// binds the next one.
    async fn resume(
        &self,
        app: &App,
        id: &SessionId,
        cookie: Option<&SignedCookie<'_>>,
    ) -> Option<Visitor> {
        let is_alive = |session: &&Session| session.is_alive(self.lifetime, app.recon.now_ms());
        let mut session = self.open.lock().get(id).filter(is_alive)?.clone();
        let proof = match cookie {
            Some(cookie) => Proof::Cookie(cookie),
            None => Proof::Secret(session.key.as_ref()?),
        };
        let asked = Instant::now();
        let verdict = tokio::select! {
            biased;
            () = loss_of_leader(app) => None,
            () = tokio::time::sleep(OM_TIMEOUT) => None,
            verdict = verify(app, proof) => verdict.ok(),
        };
        let is_unconfirmed = verdict.is_none();
        match verdict {
            Some(Some(user)) => {
                (session.user, session.checked) = (user, asked);
                // The reply to an earlier request may arrive later.
                let mut open = self.open.lock();
                let stored = open.get_mut(id)?;
                if stored.checked <= asked {
                    stored.clone_from(&session);
                }
            }
            Some(None) => {
                self.end(app, id, cookie).await;
                return None;
            }
            // A change of rights or a sign-out may have been missed, so the session shows at most the diagnosis.
            None if app.secure => {
                // Only the key cache tells whether an idle session has ended before an outage.
                let cached = app.keys.get(proof.access_key());
                let is_followed = cached.is_some_and(|it| proof.fits_cache(&it))
                    || !app.keys.is_newer_than(session.checked);
                session.user.key = None;
                session.user.standing.administrator &= is_followed;
                session.user.standing.reads_all = false;
            }
            None => {}
        }
        Some(Visitor {
            user: Some(session.user),
            is_unconfirmed,
            ..Visitor::guest(app)
        })
    }

    /// Ends a verified session for good: `ozone user enable` does not revive it.
    async fn end(&self, app: &App, id: &SessionId, cookie: Option<&SignedCookie<'_>>) {
        self.open.lock().remove(id);
        if let Some(cookie) = cookie {
            app.sign_outs.add(cookie).await;
        }
    }

    fn begin(&self, app: &App, id: SessionId, user: User, key: Option<Key>) -> Visitor {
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
                user: user.clone(),
                key,
                began: now,
                checked: now,
            },
        );
        Visitor {
            is_unconfirmed: user.is_cached(),
            user: Some(user),
            ..Visitor::guest(app)
        }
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
    let (cookies, visitor) = open(&app, &headers, parse_body(&body)?).await?;
    Ok((cookies, Json(visitor.session())))
}

pub(super) fn is_encrypted(app: &App, headers: &HeaderMap) -> bool {
    let scheme = headers.get("x-forwarded-proto");
    app.has_tls || scheme.is_some_and(|scheme| scheme == "https")
}

/// Begins the session of a browser, and returns its cookie.
pub(super) async fn open(app: &App, headers: &HeaderMap, key: Key) -> Result<(CookieJar, Visitor)> {
    let user = require(app, Proof::Secret(&key)).await?;
    let text = match user.signed_out {
        Some(_) => cookie::issue(&key, app.recon.now_ms())?,
        // Other Recons could not learn of the sign-out, so they must not accept the session.
        None => Uuid::new_v4().simple().to_string(),
    };
    let id = SessionId::Browser(text.clone());
    let visitor = Visitor {
        token: Some(cookie::csrf_token(&text)?),
        ..app.sessions.begin(app, id, user, Some(key))
    };
    let cookie = Cookie::build((SESSION_COOKIE, text))
        .path("/")
        .http_only(true)
        .same_site(SameSite::Strict)
        .secure(is_encrypted(app, headers));
    Ok((CookieJar::new().add(cookie), visitor))
}

async fn sign_out(
    State(app): State<Arc<App>>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
) -> (CookieJar, Result<Json<SessionInfo>>) {
    if visitor.user.is_none() && visitor.is_unconfirmed {
        return (CookieJar::new(), Err(unconfirmed()));
    }
    let text = cookie_of(&headers).unwrap_or_default();
    let (id, signed) = (SessionId::Browser(text.clone()), SignedCookie::parse(&text));
    // Only a verified cookie has a token.
    if visitor.token.is_some() {
        app.sessions.end(&app, &id, signed.as_ref()).await;
    }
    let mut is_pending = signed.is_some_and(|it| app.sign_outs.is_unsent(&it));
    if is_pending && has_leader(&app) {
        // After a failure, the delivery continues in the background.
        let sent = tokio::time::timeout(OM_TIMEOUT, app.sign_outs.send(&app.recon)).await;
        is_pending = !matches!(sent, Ok(Ok(())));
    }
    let outcome = match is_pending {
        true => Err(ApiError::unavailable(
            "this browser has dropped the session, but other Recons learn of that only when an OM leads: see `ozone doctor`",
        )),
        false => Ok(Json(Visitor::guest(&app).session())),
    };
    let removal = Cookie::build(SESSION_COOKIE).path("/").removal();
    (CookieJar::new().add(removal), outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_with_its_key_or_its_lifetime() {
        let session = |expires_ms: Option<u64>| Session {
            user: User {
                caller: Caller::anonymous(),
                key: None,
                expires_ms,
                signing_key: None,
                standing: StandingResponse::default(),
                signed_out: None,
                is_limited: false,
            },
            key: None,
            began: Instant::now(),
            checked: Instant::now(),
        };
        assert!(session(Some(5000)).is_alive(Duration::MAX, 4999));
        assert!(!session(Some(5000)).is_alive(Duration::MAX, 5000));
        assert!(session(None).is_alive(Duration::MAX, 5000));
        assert!(!session(None).is_alive(Duration::ZERO, 5000));
    }
}
