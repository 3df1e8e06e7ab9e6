//! Authentication: looks up secrets, and gives handlers a client that acts as the signing user.
//!
//! An access id is a user name. Its secret comes from the OM and is cached for [`SECRET_TTL`], which bounds how long a
//! revoked secret still works. If the lookup fails, the request is rejected.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ozone_client::{Client, Objects};
use ozone_common::caller::Caller;
use parking_lot::Mutex;
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Request, S3Result, s3_error};

use crate::error::to_s3_error;

const SECRET_TTL: Duration = Duration::from_secs(2);
const MAX_CACHED_USERS: usize = 10_000;

/// A cache of secrets and per-user clients. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Users {
    gateway_client: Client,
    cached: Arc<Mutex<HashMap<String, User>>>,
}

#[derive(Clone)]
struct User {
    secret: SecretKey,
    client: Client,
    fetched_at: Instant,
}

impl Users {
    pub(crate) fn new(gateway_client: Client) -> Self {
        Self {
            gateway_client,
            cached: Arc::default(),
        }
    }

    /// Returns the client that has the gateway's own identity.
    pub(crate) fn gateway_client(&self) -> &Client {
        &self.gateway_client
    }

    /// Returns a client that acts as the signing user. Anonymous requests fail with `AccessDenied`.
    pub(crate) async fn objects<T>(&self, request: &S3Request<T>) -> S3Result<Objects> {
        let signed = request.credentials.as_ref();
        let signed = signed.ok_or_else(|| s3_error!(AccessDenied, "Signature is required"))?;
        let user = self.find(&signed.access_key).await?;
        Ok(user.client.objects().clone())
    }

    async fn find(&self, access_id: &str) -> S3Result<User> {
        let cached = self.cached.lock().get(access_id).cloned();
        if let Some(user) = cached.filter(|user| user.fetched_at.elapsed() < SECRET_TTL) {
            return Ok(user);
        }
        let fetched_at = Instant::now();
        let secret = self
            .gateway_client
            .objects()
            .lookup_s3_secret(access_id)
            .await;
        let Some(secret) = secret.map_err(to_s3_error)? else {
            self.cached.lock().remove(access_id);
            return Err(s3_error!(
                InvalidAccessKeyId,
                "The AWS Access Key Id you provided does not exist in our records: create one with `ozone s3 getsecret`"
            ));
        };
        let user = User {
            secret: SecretKey::from(secret),
            client: self.gateway_client.as_caller(caller(access_id).await?),
            fetched_at,
        };
        let mut cached = self.cached.lock();
        if cached.len() >= MAX_CACHED_USERS {
            cached.clear();
        }
        cached.insert(access_id.to_owned(), user.clone());
        Ok(user)
    }
}

/// Returns the user name of an access id, which may be a Kerberos principal (`user/host@REALM`).
pub(crate) fn short_name(access_id: &str) -> &str {
    access_id.split(['@', '/']).next().unwrap_or_default()
}

/// Resolves an access id to a user. The user database lookup blocks.
async fn caller(access_id: &str) -> S3Result<Caller> {
    let short = short_name(access_id).to_owned();
    let named = tokio::task::spawn_blocking(move || Caller::named(&short)).await;
    named.map_err(|error| s3_error!(error, InternalError))
}

#[async_trait::async_trait]
impl S3Auth for Users {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.find(access_key).await?.secret)
    }
}
