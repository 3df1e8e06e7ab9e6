//! Block tokens, which authorize clients at datanodes. The OM signs them with a secret key that SCM replicates and
//! distributes to OMs and datanodes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_common::clock::Clock;
use ozone_common::ids::BlockId;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::hdds::Pipeline;
use ozone_proto::monitor::LoadOrigin;
use ozone_proto::namespace::{BlockLocation, Secret};
use ozone_proto::om::Status;
use ozone_proto::scm::scm_security_service_client::ScmSecurityServiceClient;
use ozone_proto::scm::{GetSecretKeysRequest, GetSecretKeysResponse, TokenHolder};
use ozone_proto::virtual_block::VirtualBlock;
use ozone_rpc::channel::Channels;
use ozone_security::secret_keys::{KeyStore, SecretKey, SecretKeys};
use ozone_security::token::{AccessMode, BlockTokenSecret, Token, TokenVerifier};
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::metadata::AsciiMetadataValue;
use uuid::Uuid;

use crate::error::{OmError, Result};

/// Default lifetime of a token.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// Interval between key refreshes. A key is used for a day, so many refreshes may fail without harm.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// Refresh interval while there is no usable key.
const INITIAL_REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a refresh waits for an SCM.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The length limit in a read token. The limit only affects writes.
const ANY_LENGTH: u64 = u64::MAX;

/// Signs tokens.
pub struct Tokens {
    keys: KeyStore,
    clock: Arc<dyn Clock>,
    lifetime: Duration,
    source: Option<KeySource>,
}

impl Tokens {
    /// Creates a signer without keys; [`KeyRefresh`] supplies them.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            keys: KeyStore::new(SecretKeys::new([])),
            clock,
            lifetime: DEFAULT_LIFETIME,
            source: None,
        }
    }

    /// Sets the lifetime of new tokens.
    pub fn with_lifetime(self, lifetime: Duration) -> Self {
        Self { lifetime, ..self }
    }

    /// Sets the SCMs that supply the keys.
    pub fn with_source(self, source: KeySource) -> Self {
        Self {
            source: Some(source),
            ..self
        }
    }

    /// Fetches the keys from SCM, and returns the id of the one that signs new tokens.
    pub(crate) async fn refresh(&self) -> Result<Option<Uuid>, WorkError> {
        let source = self.source.as_ref().ok_or("no SCM is configured")?;
        let found = source.fetch(&*self.clock).await?;
        let keys = found.keys.into_iter().filter_map(|k| {
            Some(SecretKey {
                id: Uuid::from_slice(&k.id).ok()?,
                created_ms: u64::try_from(k.created_ms).ok()?,
                expires_ms: u64::try_from(k.expires_ms).ok()?,
                bytes: k.key.to_vec(),
            })
        });
        self.keys.update(SecretKeys::new(keys));
        Ok(self
            .keys
            .keys()
            .current(self.clock.wall_ms())
            .map(|key| key.id))
    }

    /// Fetches the keys if the signing key is older than `since_ms`: an SCM that has gone back in time may have lost it.
    pub(crate) async fn refresh_if_older(&self, since_ms: u64) {
        let keys = self.keys.keys();
        let current = keys.current(self.clock.wall_ms());
        if current.is_some_and(|key| key.created_ms < since_ms)
            && let Err(error) = self.refresh().await
        {
            tracing::warn!(%error, "cannot fetch the signing key of SCM's new epoch");
        }
    }

    /// Returns whether a signing key is available.
    pub fn ready(&self) -> bool {
        self.keys.keys().current(self.clock.wall_ms()).is_some()
    }

    /// A token to read the byte ranges `readable` of the block, or all of it if there are none.
    pub fn read(
        &self,
        container: u64,
        local: u64,
        mut readable: Vec<Range<u64>>,
        pipeline: Option<&Pipeline>,
    ) -> Result<String> {
        readable.sort_unstable_by_key(|range| range.start);
        readable.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            kept.end = kept.end.max(if touches { next.end } else { 0 });
            touches
        });
        let units =
            pipeline.filter(|it| it.ec_replication_config.is_some() && !readable.is_empty());
        let secret = BlockTokenSecret {
            units: units.cloned().map(Box::new),
            readable,
            ..self.claims(BlockId::new(container, local))
        };
        Ok(self.signed(&secret)?.encode_text())
    }

    /// A token to read a virtual block, which it describes. `nonce` lets datanodes tell its readers apart.
    pub(crate) fn read_virtual(
        &self,
        id: BlockId,
        block: VirtualBlock,
        nonce: u64,
        origin: &LoadOrigin,
        requested_ms: u64,
    ) -> Result<Token> {
        self.signed(&BlockTokenSecret {
            holder: Some(Box::new(TokenHolder {
                id: origin.user.clone(),
                requested_ms,
                ..TokenHolder::default()
            })),
            owner: format!("reader-{nonce:x}"),
            virtual_block: Some(Box::new(block)),
            origin: Some(origin.encode_to_vec()),
            ..self.claims(id)
        })
    }

    /// Verifies a token of [`Self::read_virtual`], and returns its block and its user.
    pub(crate) fn verify_virtual(
        &self,
        token: &str,
        id: BlockId,
    ) -> Result<(Box<VirtualBlock>, String)> {
        let denied = |reason: String| OmError::refused(Status::PermissionDenied, reason);
        let verified = TokenVerifier::new(self.keys.clone()).verify_text(
            token,
            id,
            AccessMode::Read,
            self.clock.wall_ms(),
        );
        let secret = verified.map_err(|error| denied(error.to_string()))?;
        let block = secret.virtual_block;
        let block = block.ok_or_else(|| denied(format!("block {id} is not virtual")))?;
        Ok((block, secret.holder.unwrap_or_default().id))
    }

    /// Names `holder` in the read token of `location`, so that datanodes refuse the token once the holder is revoked.
    pub(crate) fn bind(&self, location: &mut BlockLocation, holder: &TokenHolder) {
        let block = BlockId::new(location.container, location.local);
        let verifier = TokenVerifier::new(self.keys.clone());
        let claims = Token::decode_text(&location.token).ok().and_then(|token| {
            let now_ms = self.clock.wall_ms();
            verifier
                .verify_token(&token, block, AccessMode::Read, now_ms)
                .ok()
        });
        let bound = claims.and_then(|claims| {
            let holder = Some(Box::new(holder.clone()));
            self.signed(&BlockTokenSecret { holder, ..claims }).ok()
        });
        // A client that gets no token asks again.
        location.token = bound.map(|it| it.encode_text()).unwrap_or_default();
    }

    /// Returns the time at which a token expires that is signed at `now_ms`.
    pub(crate) fn expiry_from(&self, now_ms: u64) -> u64 {
        now_ms.saturating_add(u64::try_from(self.lifetime.as_millis()).unwrap_or(u64::MAX))
    }

    /// A token to write the block, `length` bytes at most, and to read it.
    pub fn write(
        &self,
        container: u64,
        local: u64,
        length: u64,
        is_staged: bool,
    ) -> Result<String> {
        let secret = BlockTokenSecret {
            modes: vec![AccessMode::Read, AccessMode::Write],
            max_length: length,
            is_staged,
            ..self.claims(BlockId::new(container, local))
        };
        Ok(self.signed(&secret)?.encode_text())
    }

    /// A token with which a member of `pipeline` writes the block for a Hadoop client. It lacks the write mode, so an
    /// older datanode, which would neither replicate nor fsync the data, refuses it.
    pub(crate) fn hadoop_write(
        &self,
        block: BlockId,
        length: u64,
        pipeline: String,
        is_staged: bool,
    ) -> Result<Token> {
        self.signed(&BlockTokenSecret {
            max_length: length,
            pipeline: Some(pipeline),
            is_staged,
            ..self.claims(block)
        })
    }

    /// Adds the writer, and the secret of an encrypted block, to a token of [`Self::hadoop_write`].
    pub(crate) fn for_writer(
        &self,
        token: &[u8],
        block: BlockId,
        origin: &LoadOrigin,
        cipher: Option<Secret>,
    ) -> Result<Token> {
        let claims = TokenVerifier::new(self.keys.clone())
            .verify(token, block, AccessMode::Read, self.clock.wall_ms())
            .map_err(|error| OmError::Scm(error.to_string()))?;
        self.signed(&BlockTokenSecret {
            cipher,
            origin: Some(origin.encode_to_vec()),
            ..claims
        })
    }

    /// A token to fill the block with a copy of `length` bytes, even on a full disk. Clients never get one.
    pub(crate) fn copy(&self, container: u64, local: u64, length: u64) -> Result<String> {
        self.sign(
            container,
            local,
            vec![AccessMode::Write, AccessMode::Copy],
            length,
            Vec::new(),
        )
    }

    fn sign(
        &self,
        container: u64,
        local: u64,
        modes: Vec<AccessMode>,
        max_length: u64,
        readable: Vec<Range<u64>>,
    ) -> Result<String> {
        let secret = BlockTokenSecret {
            modes,
            max_length,
            readable,
            ..self.claims(BlockId::new(container, local))
        };
        Ok(self.signed(&secret)?.encode_text())
    }

    /// Returns the claims of a token to read a whole block.
    fn claims(&self, block: BlockId) -> BlockTokenSecret {
        BlockTokenSecret {
            owner: "om".to_owned(),
            block,
            expires_ms: self.expiry_from(self.clock.wall_ms()),
            pipeline: None,
            virtual_block: None,
            cipher: None,
            origin: None,
            holder: None,
            units: None,
            is_staged: false,
            modes: vec![AccessMode::Read],
            max_length: ANY_LENGTH,
            readable: Vec::new(),
        }
    }

    fn signed(&self, secret: &BlockTokenSecret) -> Result<Token> {
        let now = self.clock.wall_ms();
        let keys = self.keys.keys();
        let key = keys.current(now).ok_or_else(|| {
            // Clients retry this status: an OM may serve before its first fetch of the keys has succeeded.
            OmError::refused(
                Status::OmNotInitialized,
                "no unexpired signing key for block tokens has been received from SCM yet",
            )
        })?;
        Ok(secret.sign(key))
    }
}

/// The SCMs that supply the secret keys.
pub struct KeySource {
    pub channels: Arc<Channels>,
    /// `host:port` of the security service of each SCM. Any of them can supply the keys.
    pub scm: Vec<String>,
    /// An SCM of another cluster refuses the request.
    pub cluster_id: AsciiMetadataValue,
}

impl KeySource {
    /// Calls all SCMs at once, so that a silent one causes no delay. Returns the first keys, or else the last error.
    async fn fetch(&self, clock: &dyn Clock) -> Result<GetSecretKeysResponse, WorkError> {
        let joined = ozone_rpc::discovery::beyond(&self.scm);
        let mut calls: FuturesUnordered<_> = self
            .scm
            .iter()
            .chain(&joined)
            .map(|scm| self.fetch_from(scm, clock))
            .collect();
        let mut outcome = Err("no SCM is configured".into());
        while let Some(reply) = calls.next().await {
            match reply {
                Ok(found) if !found.keys.is_empty() => return Ok(found),
                // A new SCM has no keys yet.
                other => outcome = outcome.or(other),
            }
        }
        outcome
    }

    async fn fetch_from(
        &self,
        scm: &str,
        clock: &dyn Clock,
    ) -> Result<GetSecretKeysResponse, WorkError> {
        let mut client = ScmSecurityServiceClient::new(self.channels.get(scm)?);
        let mut request = tonic::Request::new(GetSecretKeysRequest {});
        request
            .metadata_mut()
            .insert(ozone_rpc::CLUSTER_ID_HEADER, self.cluster_id.clone());
        tokio::select! {
            found = client.get_secret_keys(request) => Ok(found?.into_inner()),
            () = clock.sleep(FETCH_TIMEOUT) => Err(format!("no reply from SCM at {scm}").into()),
        }
    }
}

/// Fetches the secret keys from SCM periodically.
pub struct KeyRefresh(pub Arc<Tokens>);

#[boxed_async]
impl Worker for KeyRefresh {
    fn name(&self) -> String {
        "secret-keys".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        match self.0.refresh().await {
            Ok(Some(_)) => Ok(Next::After(REFRESH_INTERVAL)),
            Ok(None) => Ok(Next::After(INITIAL_REFRESH_INTERVAL)),
            // No growing backoff: all reads and writes of blocks wait for the first key.
            Err(error) if !self.0.ready() => {
                tracing::debug!(%error, "no signing key yet");
                Ok(Next::After(INITIAL_REFRESH_INTERVAL))
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::ManualClock;

    use super::*;

    #[test]
    fn a_token_is_refused_with_a_status_that_clients_retry_until_a_key_arrives() {
        let tokens = Tokens::new(Arc::new(ManualClock::new(0)));
        let refused = tokens
            .read(1, 1, Vec::new(), None)
            .map_err(|error| error.status());
        assert_eq!(refused, Err(Status::OmNotInitialized));
    }
}
