//! Sign-in with an S3 key, and the rights of a visitor (docs/monitoring.md).
//!
//! A browser gets a session cookie, and a token that each change must repeat in a header. A tool sends the key with each
//! request, by basic authentication.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use ozone_client::Client;
use ozone_common::audit::Event;
use ozone_common::caller::{Caller, short_name};
use ozone_common::http::json_response;
use ozone_proto::monitor::{StandingRequest, StandingResponse};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use uuid::Uuid;

use super::App;
use crate::api::{ApiError, Result, parse_body, within_deadline};

const COOKIE: &str = "ozone-session";
/// Browsers do not let other sites send a header of this kind.
const TOKEN_HEADER: &str = "x-csrf-token";
/// How long a session lasts after its key was deleted or its user has lost a role.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for that check. The console must stay usable while the OM hangs.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Slows down guessing.
const REFUSAL_DELAY: Duration = Duration::from_millis(300);
const MAX_SESSIONS_PER_USER: usize = 32;

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Key {
    access_key: String,
    secret: String,
}

/// A user that has shown a valid key.
#[derive(Clone)]
struct User {
    caller: Caller,
    standing: StandingResponse,
    /// The end of a temporary key, in ms since the epoch.
    expires_ms: Option<u64>,
}

struct Session {
    user: User,
    key: Key,
    token: String,
    began: Instant,
    checked: Instant,
}

/// The sender of a request.
#[derive(Clone, Default)]
pub(crate) struct Visitor {
    user: Option<User>,
    /// Set if a cookie identifies the user.
    token: Option<String>,
    /// Whether security is off, so that everyone on this host may look.
    is_open: bool,
}

fn unauthorized(message: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}

fn equal(a: &str, b: &str) -> bool {
    a.as_bytes().ct_eq(b.as_bytes()).into()
}

impl Visitor {
    pub(crate) fn name(&self) -> Option<&str> {
        self.user.as_ref().map(|user| &*user.caller.user)
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.user
            .as_ref()
            .is_some_and(|user| user.standing.administrator)
    }

    /// Whether no ACL limits the reads of the visitor.
    pub(crate) fn reads_all(&self) -> bool {
        self.user
            .as_ref()
            .map_or(self.is_open, |user| user.standing.reads_all)
    }

    pub(crate) fn has_temporary_key(&self) -> bool {
        self.user
            .as_ref()
            .is_some_and(|user| user.expires_ms.is_some())
    }

    pub(crate) fn check_sees_anything(&self) -> Result<()> {
        (self.is_open || self.user.is_some())
            .then_some(())
            .ok_or_else(|| unauthorized("sign in first, with a key of `ozone s3 createkey`"))
    }

    pub(crate) fn check_sees_cluster(&self) -> Result<()> {
        if self.is_open {
            Ok(())
        } else {
            self.check_administrator()
        }
    }

    pub(crate) fn check_administrator(&self) -> Result<()> {
        self.check_sees_anything()?;
        let refusal = || {
            ApiError::new(
                StatusCode::FORBIDDEN,
                "only administrators may do this: see ozone.administrators",
            )
        };
        self.is_administrator().then_some(()).ok_or_else(refusal)
    }

    /// Refuses a change without a user, or one that another site may have forged.
    pub(super) fn check_may_change(&self, headers: &HeaderMap, is_sign_in: bool) -> Result<()> {
        if self.user.is_none() && !is_sign_in {
            return Err(unauthorized("sign in to change something"));
        }
        let sent = headers
            .get(TOKEN_HEADER)
            .and_then(|token| token.to_str().ok());
        match sent.is_some_and(|sent| {
            is_sign_in || self.token.as_ref().is_none_or(|own| equal(own, sent))
        }) {
            true => Ok(()),
            false => Err(ApiError::new(
                StatusCode::FORBIDDEN,
                format!(
                    "a change needs the header {TOKEN_HEADER}, with the token of its session if it has one"
                ),
            )),
        }
    }

    /// Returns a client for which the OM applies the visitor's rights. Without a user, it is that of the process.
    pub(crate) async fn client(&self, app: &App) -> Result<Client> {
        self.check_sees_anything()?;
        let own = app.recon.client().await?;
        Ok(self
            .user
            .as_ref()
            .map_or_else(|| own.clone(), |user| own.as_caller(user.caller.clone())))
    }

    fn to_json(&self) -> Value {
        json!({
            "user": self.name(),
            "administrator": self.is_administrator(),
            "seesAnything": self.check_sees_anything().is_ok(),
            "seesCluster": self.check_sees_cluster().is_ok(),
            "token": self.token,
        })
    }
}

/// Returns `None` if the key is wrong, and an error if the OM cannot tell.
async fn verify(app: &App, key: &Key) -> Result<Option<User>> {
    let found = match app
        .recon
        .client()
        .await?
        .objects()
        .lookup_s3_secret(&key.access_key)
        .await
    {
        Err(error) if error.om_status() == Some(ozone_proto::om::Status::InvalidRequest) => {
            return Ok(None);
        }
        found => found?,
    };
    let expires_ms = found.expires_ms.map(i64::unsigned_abs);
    let is_valid = found
        .secret_key
        .as_ref()
        .is_some_and(|secret| equal(secret, &key.secret));
    // A session policy is meant to narrow the key to some buckets, and says nothing about the console.
    if !is_valid
        || found.policy.is_some()
        || expires_ms.is_some_and(|end| end <= app.recon.now_ms())
    {
        return Ok(None);
    }
    let user = short_name(found.user.as_deref().unwrap_or(&key.access_key)).to_owned();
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
        expires_ms,
    }))
}

async fn require(app: &App, key: &Key) -> Result<User> {
    if let Some(user) = verify(app, key).await? {
        return Ok(user);
    }
    tokio::time::sleep(REFUSAL_DELAY).await;
    Err(unauthorized(
        "the key is wrong, has expired or has a session policy: `ozone s3 createkey` makes a new one",
    ))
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

fn session_id(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|line| line.to_str().ok());
    cookies
        .flat_map(|line| line.split(';'))
        .find_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

/// The sessions of browsers, by id. They end with the process.
pub(crate) struct Sessions {
    lifetime: Duration,
    open: Mutex<HashMap<String, Session>>,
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
        let guest = Visitor {
            is_open: !app.secure,
            ..Visitor::default()
        };
        if let Some(key) = basic_key(headers) {
            return Ok(Visitor {
                user: Some(require(app, &key).await?),
                ..guest
            });
        }
        let Some(id) = session_id(headers) else {
            return Ok(guest);
        };
        self.recheck(app, id).await;
        let is_alive = |session: &&Session| {
            session.began.elapsed() < self.lifetime
                && session
                    .user
                    .expires_ms
                    .is_none_or(|end| app.recon.now_ms() < end)
        };
        Ok(match self.open.lock().get(id).filter(is_alive) {
            Some(session) => Visitor {
                user: Some(session.user.clone()),
                token: Some(session.token.clone()),
                ..guest
            },
            None => guest,
        })
    }

    async fn recheck(&self, app: &App, id: &str) {
        let due = self
            .open
            .lock()
            .get_mut(id)
            .filter(|session| session.checked.elapsed() >= RECHECK_INTERVAL)
            .map(|session| {
                session.checked = Instant::now();
                session.key.clone()
            });
        let Some(key) = due else { return };
        let Ok(Ok(verified)) = tokio::time::timeout(RECHECK_TIMEOUT, verify(app, &key)).await
        else {
            return;
        };
        let mut open = self.open.lock();
        match (verified, open.get_mut(id)) {
            (Some(user), Some(session)) => session.user = user,
            _ => drop(open.remove(id)),
        }
    }

    /// Returns the id and the token of a new session.
    fn begin(&self, user: User, key: Key) -> (String, String) {
        let [id, token] = [(); 2].map(|()| Uuid::new_v4().simple().to_string());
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
            id.clone(),
            Session {
                user,
                key,
                token: token.clone(),
                began: now,
                checked: now,
            },
        );
        (id, token)
    }
}

pub(super) async fn show(Extension(visitor): Extension<Visitor>) -> Response {
    json_response(visitor.to_json())
}

pub(super) async fn sign_in(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response> {
    let key: Key = parse_body(&body)?;
    let user = ozone_common::audit::shortened(&key.access_key);
    let line = app.audit.as_ref().map(|log| {
        log.begin(Event {
            user,
            ip: None,
            op: "SIGN_IN".to_owned(),
            params: json!({}),
            failure: None,
        })
    });
    let user = require(&app, &key).await;
    line.into_iter()
        .for_each(|line| line.finish(user.as_ref().err().map(ToString::to_string)));
    let user = user?;
    let (id, token) = app.sessions.begin(user.clone(), key);
    let is_encrypted = headers
        .get("x-forwarded-proto")
        .is_some_and(|scheme| scheme == "https");
    let cookie = format!(
        "{COOKIE}={id}; Path=/; HttpOnly; SameSite=Strict{}",
        if is_encrypted { "; Secure" } else { "" }
    );
    let visitor = Visitor {
        user: Some(user),
        token: Some(token),
        is_open: !app.secure,
    };
    Ok((
        [(header::SET_COOKIE, cookie)],
        json_response(visitor.to_json()),
    )
        .into_response())
}

pub(super) async fn sign_out(State(app): State<Arc<App>>, headers: HeaderMap) -> Response {
    if let Some(id) = session_id(&headers) {
        app.sessions.open.lock().remove(id);
    }
    let guest = Visitor {
        is_open: !app.secure,
        ..Visitor::default()
    };
    (
        [(header::SET_COOKIE, format!("{COOKIE}=; Path=/; Max-Age=0"))],
        json_response(guest.to_json()),
    )
        .into_response()
}
