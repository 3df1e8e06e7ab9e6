//! Authentication: looks up secrets, and gives handlers a client that acts as the signing user.
//!
//! An access id is a user name, or that of a further key of a user. Its secret comes from the OM and is cached for [`SECRET_TTL`].
//! Each request names its key, so the OM refuses a revoked one at once. If the lookup fails, the request is rejected.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use ozone_admission::Limits;
use ozone_client::authentication::Origin;
use ozone_client::model::KeyKind;
use ozone_client::wire::om::LookupS3SecretResponse;
use ozone_client::{Claims, Client, Objects};
use ozone_common::caller::Caller;
use parking_lot::Mutex;
use s3s::auth::{Credentials, S3Auth, SecretKey};
use s3s::{S3Request, S3Result, s3_error};

use crate::auth::facts;
use crate::auth::unsigned::Admission;
use crate::error::{slow_down, to_s3_error};
use crate::http::uri::parameters;

const SECRET_TTL: Duration = Duration::from_secs(2);
const MAX_CACHED_USERS: usize = 10_000;
/// Anyone can invent access ids. Their lookups must not fill the OM's queue, in which those of known users wait.
const FIRST_LOOKUPS: Limits = Limits {
    capacity: 16,
    queue: 4096,
    wait: Duration::from_secs(300),
};

/// A cache of secrets and per-user clients. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Users {
    gateway_client: Client,
    cached: Arc<Mutex<HashMap<String, Arc<User>>>>,
    first_lookups: ozone_admission::Admission,
}

struct User {
    secret: SecretKey,
    caller: Caller,
    /// The limits of the key.
    key: LookupS3SecretResponse,
    fetched_at: Instant,
}

impl Users {
    pub(crate) fn new(gateway_client: Client) -> Self {
        Self {
            gateway_client,
            cached: Arc::default(),
            first_lookups: ozone_admission::Admission::new("gateway_keys", FIRST_LOOKUPS),
        }
    }

    /// Returns the client that has the gateway's own identity.
    pub(crate) fn gateway_client(&self) -> &Client {
        &self.gateway_client
    }

    /// Returns a client that acts as the signing user, or as an anonymous one.
    pub(crate) async fn objects<T>(&self, request: &S3Request<T>) -> S3Result<Objects> {
        Admission::grant(&request.extensions);
        let query = parameters(request.uri.query().unwrap_or_default());
        let origin = request
            .extensions
            .get::<Origin>()
            .filter(|it| it.address.is_some());
        let origin = *origin
            .ok_or_else(|| s3_error!(InvalidArgument, "X-Forwarded-For must list IP addresses"))?;
        check_customer_keys(origin, &request.headers)?;
        let mut claims = Claims {
            bypass_governance: request
                .headers
                .get("x-amz-bypass-governance-retention")
                .is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"true")),
            facts: Some(facts::of(request, &query, origin.is_secure).to_bytes()),
            s3_versioned: query.iter().any(|(name, _)| name == "versionId"),
            ..Claims::default()
        };
        let mut caller = match &request.credentials {
            Some(signed) => {
                let user = self.find(&signed.access_key).await?;
                check_session(&user.key, &request.headers)?;
                claims.session_policy.clone_from(&user.key.policy);
                claims.signing_key.clone_from(&user.key.signing_key);
                user.caller.clone()
            }
            None => {
                claims.anonymous = true;
                Caller::anonymous()
            }
        };
        caller.remote = origin.address;
        Ok(self
            .gateway_client
            .with_claims(&caller, claims)
            .objects()
            .clone())
    }

    /// Returns the user behind a signature that has just been verified. All keys of a user share one queue.
    pub(crate) fn name(&self, signed: Option<&Credentials>) -> String {
        let Some(signed) = signed else {
            return Caller::anonymous().user;
        };
        let cached = self.cached.lock();
        let user = cached.get(&signed.access_key);
        user.map_or(&signed.access_key, |it| &it.caller.user)
            .clone()
    }

    /// Returns whether the key neither expires nor has a policy.
    pub(crate) async fn is_unrestricted(&self, access_id: &str) -> S3Result<bool> {
        let user = self.find(access_id).await?;
        Ok(user.key.expires_ms.is_none() && user.key.policy.is_none())
    }

    /// Returns the time at which the key of a signature expires.
    pub(crate) async fn key_end(
        &self,
        signed: Option<&Credentials>,
    ) -> S3Result<Option<SystemTime>> {
        match signed {
            Some(signed) => Ok(end_of(&self.find(&signed.access_key).await?.key)),
            None => Ok(None),
        }
    }

    async fn find(&self, access_id: &str) -> S3Result<Arc<User>> {
        let is_known = self.cached.lock().contains_key(access_id);
        let _turn = match is_known {
            true => None,
            false => Some(
                self.first_lookups
                    .acquire(access_id, 1)
                    .await
                    .map_err(slow_down)?,
            ),
        };
        let cached = self.cached.lock().get(access_id).cloned();
        if let Some(user) = cached.filter(|user| user.fetched_at.elapsed() < SECRET_TTL) {
            return Ok(user);
        }
        if KeyKind::of(access_id) == Some(KeyKind::Console) {
            return Err(s3_error!(
                InvalidAccessKeyId,
                "This key is only for the console: create one for S3 with `ozone s3 createkey`"
            ));
        }
        let fetched_at = Instant::now();
        let secret = self
            .gateway_client
            .accounts()
            .lookup_s3_secret(access_id)
            .await;
        let mut key = secret.map_err(to_s3_error)?;
        let Some(secret) = key.secret_key.take() else {
            self.cached.lock().remove(access_id);
            return Err(s3_error!(
                InvalidAccessKeyId,
                "The AWS Access Key Id you provided does not exist in our records: create one with `ozone s3 getsecret`, or see in `ozone user list` whether its user is disabled"
            ));
        };
        let user = Arc::new(User {
            secret: SecretKey::from(secret),
            caller: caller(key.user.as_deref().unwrap_or(access_id)).await?,
            key,
            fetched_at,
        });
        let mut cached = self.cached.lock();
        if cached.len() >= MAX_CACHED_USERS {
            cached.clear();
        }
        cached.insert(access_id.to_owned(), user.clone());
        Ok(user)
    }
}

/// Refuses a key of SSE-C that has crossed a network in the clear.
fn check_customer_keys(origin: Origin, headers: &HeaderMap) -> S3Result<()> {
    let is_private = origin.is_secure
        || origin
            .address
            .is_some_and(|it| it.to_canonical().is_loopback());
    if !is_private
        && headers
            .keys()
            .any(|name| name.as_str().ends_with("-encryption-customer-key"))
    {
        return Err(s3_error!(
            InvalidArgument,
            "a customer's key needs HTTPS: consider this one disclosed"
        ));
    }
    Ok(())
}

/// Refuses a key that has expired, or a temporary one that comes without its session token.
fn check_session(key: &LookupS3SecretResponse, headers: &HeaderMap) -> S3Result<()> {
    if let Some(token) = &key.session_token
        && headers
            .get("x-amz-security-token")
            .is_none_or(|sent| sent != token)
    {
        return Err(s3_error!(
            InvalidToken,
            "The provided token is malformed or otherwise invalid"
        ));
    }
    match end_of(key).is_none_or(|end| SystemTime::now() < end) {
        true => Ok(()),
        false => Err(s3_error!(ExpiredToken, "The provided token has expired")),
    }
}

fn end_of(key: &LookupS3SecretResponse) -> Option<SystemTime> {
    let since_epoch = Duration::from_millis(key.expires_ms?.unsigned_abs());
    Some(UNIX_EPOCH + since_epoch)
}

/// Resolves the whole name of a user. The user database lookup blocks.
async fn caller(user: &str) -> S3Result<Caller> {
    let user = user.to_owned();
    let named = tokio::task::spawn_blocking(move || Caller::try_named(&user)).await;
    let named = named.map_err(|error| s3_error!(error, InternalError))?;
    named.map_err(|error| s3_error!(error, InternalError))
}

#[ozone_macros::boxed_async]
impl S3Auth for Users {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.find(access_key).await?.secret.clone())
    }
}
