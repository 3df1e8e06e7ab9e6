//! The sender of a request, and its rights (docs/operations/monitoring.md).

use axum::http::{HeaderMap, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use ozone_client::proto::RequestFacts;
use ozone_client::{Claims, Client};
use ozone_common::caller::Caller;
use ozone_proto::monitor::StandingResponse;
use ozone_security::origin::Origin;
use sha2::Sha256;
use subtle::ConstantTimeEq;

use super::App;
use super::session::Key;
use crate::api::replies::SessionInfo;
use crate::api::{ApiError, Result};

/// Browsers do not let other sites send a header of this kind.
const TOKEN_HEADER: &str = "x-csrf-token";

/// The part of the API for a key that no OM has confirmed yet. It lists no files.
const DIAGNOSIS_PATHS: [&str; 13] = [
    "/session",
    "/findings",
    "/events",
    "/history",
    "/live",
    "/clusterState",
    "/hosts",
    "/datanodes",
    "/pipelines",
    "/containers",
    "/containers/unhealthy",
    "/certificates",
    "/backups",
];

/// A user that has shown a valid key.
#[derive(Clone)]
pub(super) struct User {
    pub(super) caller: Caller,
    /// `None` if no OM confirms the key now.
    pub(super) key: Option<Key>,
    /// The end of the key, in ms since the epoch.
    pub(super) expires_ms: Option<u64>,
    /// Lets the OM refuse the key as soon as it is revoked.
    pub(super) signing_key: Option<axum::body::Bytes>,
    pub(super) standing: StandingResponse,
    /// The ended sessions of the key. `None` until the OM records them, which needs a finalized upgrade.
    pub(super) signed_out: Option<Vec<u64>>,
    /// Whether gateways can read the key, so that it must give no more than their role.
    pub(super) is_limited: bool,
}

impl User {
    pub(super) fn is_cached(&self) -> bool {
        self.key.is_none()
    }
}

/// The sender of a request.
#[derive(Clone, Default)]
pub(crate) struct Visitor {
    pub(super) user: Option<User>,
    /// Set if a cookie identifies the user.
    pub(super) token: Option<String>,
    /// Whether security is off, so that everyone on this host may look.
    pub(super) is_open: bool,
    /// Whether the OM has failed to confirm that the key still exists.
    pub(super) is_unconfirmed: bool,
    /// That of this request, because a session or a link can move to another host.
    pub(super) origin: Origin,
}

pub(super) fn unauthorized(message: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}

pub(super) fn equal(a: &str, b: &str) -> bool {
    a.as_bytes().ct_eq(b.as_bytes()).into()
}

/// `purpose` keeps the signature apart from other uses of the secret.
pub(super) fn sign(secret: &str, purpose: &str, payload: &str) -> Result<String> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).map_err(ApiError::invalid)?;
    mac.update(purpose.as_bytes());
    mac.update(payload.as_bytes());
    Ok(URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
}

pub(super) fn unconfirmed() -> ApiError {
    ApiError::unavailable("the OM does not confirm your key: try again, or use the command line")
}

impl Visitor {
    pub(super) fn guest(app: &App) -> Self {
        Self {
            is_open: !app.secure,
            ..Self::default()
        }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.user.as_ref().map(|user| &*user.caller.user)
    }

    /// Returns the end of the visitor's key, in ms since the epoch.
    pub(crate) fn expires_ms(&self) -> u64 {
        let own = self.user.as_ref().and_then(|user| user.expires_ms);
        own.unwrap_or(u64::MAX)
    }

    /// Refuses a session that expires, because a key that it made would outlast it and the rules that have admitted it.
    pub(crate) fn check_may_make_keys(&self) -> Result<()> {
        (self.expires_ms() == u64::MAX).then_some(()).ok_or_else(|| {
            ApiError::new(
                StatusCode::FORBIDDEN,
                "a session that expires makes no lasting key: exchange a token, or ask for one of `ozone s3 createkey`",
            )
        })
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.user
            .as_ref()
            .is_some_and(|user| user.standing.administrator && !user.is_limited)
    }

    /// Whether no ACL limits the reads of the visitor.
    pub(crate) fn reads_all(&self) -> bool {
        self.user
            .as_ref()
            .map_or(self.is_open, |user| user.standing.reads_all)
    }

    pub(crate) fn check_sees_anything(&self) -> Result<()> {
        (self.is_open || self.user.is_some())
            .then_some(())
            .ok_or_else(|| {
                if self.is_unconfirmed {
                    return unconfirmed();
                }
                unauthorized("sign in first, with a key of `ozone s3 createkey --console`")
            })
    }

    pub(crate) fn check_sees_cluster(&self) -> Result<()> {
        if self.is_open {
            Ok(())
        } else {
            self.check_administrator()
        }
    }

    /// Refuses a key that gateways can read.
    pub(crate) fn check_console_key(&self) -> Result<()> {
        if self.user.as_ref().is_some_and(|user| user.is_limited) {
            return Err(ApiError::new(
                StatusCode::FORBIDDEN,
                "an S3 key gives access only to files: sign in with a key of `ozone s3 createkey --console`",
            ));
        }
        Ok(())
    }

    pub(crate) fn check_administrator(&self) -> Result<()> {
        self.check_sees_anything()?;
        self.check_console_key()?;
        let refusal = || {
            ApiError::new(
                StatusCode::FORBIDDEN,
                "only administrators may do this: see ozone.administrators",
            )
        };
        self.is_administrator().then_some(()).ok_or_else(refusal)
    }

    /// Limits a key that only the cache has confirmed to the diagnosis.
    pub(super) fn check_may_request(&self, path: &str, has_query: bool) -> Result<()> {
        let is_diagnosis = DIAGNOSIS_PATHS.contains(&path) || (path == "/accounting" && !has_query);
        if !is_diagnosis && self.user.as_ref().is_some_and(User::is_cached) {
            return Err(ApiError::unavailable(
                "until an OM confirms your key, you see only the state of the cluster",
            ));
        }
        Ok(())
    }

    /// Refuses a change without a user, or one that another site may have forged. A sign-in or sign-out needs only the header.
    pub(super) fn check_may_change(&self, headers: &HeaderMap, is_of_session: bool) -> Result<()> {
        if self.is_unconfirmed && !is_of_session {
            return Err(unconfirmed());
        }
        if self.user.is_none() && !is_of_session {
            return Err(unauthorized("sign in to change something"));
        }
        let sent = headers
            .get(TOKEN_HEADER)
            .and_then(|token| token.to_str().ok());
        match sent.is_some_and(|sent| {
            is_of_session || self.token.as_ref().is_none_or(|own| equal(own, sent))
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
        if self.user.is_none() && self.origin.address.is_none() {
            return Ok(own.clone());
        }
        // Without an address, the OM would take that of Recon, which a policy may trust.
        let Some(address) = self.origin.address else {
            return Err(ApiError::invalid("X-Forwarded-For must list IP addresses"));
        };
        let user = self.user.as_ref();
        let mut caller = user.map_or(&own.config().caller, |it| &it.caller).clone();
        caller.remote = Some(address);
        let claims = Claims {
            facts: Some(RequestFacts::of_transport(self.origin.is_secure).to_bytes()),
            signing_key: user.and_then(|it| it.signing_key.clone()),
            ..Claims::default()
        };
        Ok(own.with_claims(&caller, claims))
    }

    pub(super) fn session(&self) -> SessionInfo {
        SessionInfo {
            user: self.name().map(str::to_owned),
            administrator: self.is_administrator(),
            sees_anything: self.check_sees_anything().is_ok(),
            sees_cluster: self.check_sees_cluster().is_ok(),
            token: self.token.clone(),
        }
    }
}
