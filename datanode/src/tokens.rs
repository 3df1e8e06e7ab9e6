//! Authorization with block tokens, verified against the secret keys from SCM. Datanodes sign their peer tokens with
//! the same keys.

use std::ops::Range;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::BlockId;
use ozone_proto::hdds::Pipeline;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::namespace::Secret;
use ozone_proto::virtual_block::VirtualBlock;
use ozone_security::secret_keys::{KeyStore, SecretKey, SecretKeys};
use ozone_security::tls::Transport;
use ozone_security::token::{AccessMode, BlockTokenSecret, TokenError, TokenVerifier};
use ozone_telemetry::metric;
use tokio::sync::watch;
use uuid::Uuid;

use crate::error::{OpError, OpResult};

/// Lifetime of a peer token in milliseconds; must cover the clock skew between datanodes. One clock may be an hour
/// ahead and another an hour behind.
const PEER_TOKEN_MS: u64 = 3 * 3_600_000;

/// Returns the block id used in tokens. The reserved local id 0 stands for the whole container.
pub(crate) fn block_of(container: i64, local: i64) -> BlockId {
    let id = |id: i64| u64::try_from(id).unwrap_or(u64::MAX);
    BlockId::new(id(container), id(local))
}

/// The access that a command needs to a block or container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Any part of the block. Each token of a client grants this, and no token for copies does.
    AsClient,
    /// The whole block.
    Read,
    /// The bytes from one offset to another.
    ReadRange(u64, u64),
    /// Up to this offset of the block.
    Write(u64),
    Delete,
    /// Calls between datanodes, and copies for compaction. Client tokens never grant this.
    Copy,
}

impl Access {
    fn mode(self) -> AccessMode {
        match self {
            Self::AsClient | Self::Read | Self::ReadRange(..) => AccessMode::Read,
            Self::Write(_) => AccessMode::Write,
            Self::Delete => AccessMode::Delete,
            Self::Copy => AccessMode::Copy,
        }
    }
}

/// The properties of a verified token.
#[derive(Debug, Clone)]
pub(crate) struct Grant {
    /// The content of the block, if it is virtual.
    pub(crate) virtual_block: Option<Box<VirtualBlock>>,
    /// The ranges that it covers. Empty for the whole block.
    pub(crate) readable: Vec<Range<u64>>,
    /// The units from which those ranges of a striped block can be decoded.
    pub(crate) units: Option<Box<Pipeline>>,
    /// Its writes serve compaction, and may use reserved space.
    pub(crate) is_copy: bool,
    /// Its commits need all members of the pipeline.
    pub(crate) is_staged: bool,
    /// Encrypts the chunks of a Hadoop client.
    pub(crate) cipher: Option<Secret>,
    /// The encoded `LoadOrigin` of a Hadoop client.
    pub(crate) origin: Option<Vec<u8>>,
}

/// Verifies block tokens and signs peer tokens.
pub(crate) struct Tokens {
    keys: KeyStore,
    has_keys: watch::Sender<bool>,
    verifier: TokenVerifier,
    /// Has the list of revocations.
    transport: Transport,
    clock: Arc<dyn Clock>,
}

impl Tokens {
    /// Starts without keys, and so rejects all tokens.
    pub(crate) fn new(clock: Arc<dyn Clock>, transport: Transport) -> Self {
        let keys = KeyStore::default();
        let verifier = TokenVerifier::new(keys.clone());
        Self {
            keys,
            has_keys: watch::Sender::new(false),
            verifier,
            transport,
            clock,
        }
    }

    /// Replaces the trusted keys, unless they are newer. An empty list means no change.
    pub(crate) fn update_keys(&self, keys: &[ozone_proto::scm::SecretKey]) {
        if keys.is_empty() {
            return;
        }
        let known = keys.iter().filter_map(|key| {
            Some(SecretKey {
                id: Uuid::from_slice(&key.id).ok()?,
                created_ms: u64::try_from(key.created_ms).ok()?,
                expires_ms: u64::try_from(key.expires_ms).ok()?,
                bytes: key.key.to_vec(),
            })
        });
        self.keys.update(SecretKeys::new(known));
        self.has_keys.send_replace(true);
    }

    /// Waits until SCM has sent the first keys since the start. Cancel safe.
    pub(crate) async fn wait_for_keys(&self) {
        // The sender outlives the wait, so it cannot fail.
        let _ = self.has_keys.subscribe().wait_for(|it| *it).await;
    }

    /// Signs a peer token for `block` with `own_id` as its owner. Returns `None` until SCM has sent a key.
    pub(crate) fn peer_token(&self, own_id: &str, block: BlockId) -> Option<String> {
        self.own_token(own_id, block, AccessMode::Copy)
    }

    /// Like [`Self::peer_token`], to read the block as a client.
    pub(crate) fn read_token(&self, own_id: &str, block: BlockId) -> Option<String> {
        self.own_token(own_id, block, AccessMode::Read)
    }

    fn own_token(&self, own_id: &str, block: BlockId, mode: AccessMode) -> Option<String> {
        let now_ms = self.clock.wall_ms();
        let keys = self.keys.keys();
        let key = keys.current(now_ms)?;
        let secret = BlockTokenSecret {
            virtual_block: None,
            cipher: None,
            origin: None,
            holder: None,
            units: None,
            is_staged: false,
            owner: own_id.to_owned(),
            block,
            expires_ms: now_ms.saturating_add(PEER_TOKEN_MS),
            modes: vec![mode],
            max_length: 0,
            readable: Vec::new(),
            pipeline: None,
        };
        Some(secret.sign(key).encode_text())
    }

    /// Exchanges the token of a Hadoop writer for the id of the block's pipeline and a write token. Returns `None` for
    /// any other token.
    pub(crate) fn exchange(&self, token: &str, block: BlockId) -> Option<(String, String)> {
        let now_ms = self.clock.wall_ms();
        let mut secret = self
            .verifier
            .verify_text(token, block, AccessMode::Read, now_ms)
            .ok()?;
        let pipeline = secret.pipeline.take()?;
        secret.modes.push(AccessMode::Write);
        let keys = self.keys.keys();
        Some((pipeline, secret.sign(keys.current(now_ms)?).encode_text()))
    }

    /// Fails unless the token grants `access` to the block.
    pub(crate) fn check_block(
        &self,
        token: Option<&str>,
        container: i64,
        local: i64,
        access: Access,
    ) -> OpResult<Grant> {
        let block = block_of(container, local);
        let token = token.unwrap_or_default();
        let now_ms = self.clock.wall_ms();
        let has_keys = *self.has_keys.borrow();
        let verified = self
            .verifier
            .verify_text(token, block, access.mode(), now_ms)
            .and_then(|secret| {
                if let Some(holder) = &secret.holder
                    && self.transport.is_revoked(holder)
                {
                    let holder = holder.id.clone();
                    return Err(TokenError::Revoked { holder });
                }
                match access {
                    Access::Write(end) => secret.check_length(end),
                    Access::Read => secret.check_range(0, u64::MAX),
                    Access::ReadRange(start, end) => secret.check_range(start, end),
                    Access::AsClient | Access::Delete | Access::Copy => Ok(()),
                }
                .map(|()| Grant {
                    virtual_block: secret.virtual_block,
                    readable: secret.readable,
                    units: secret.units,
                    is_staged: secret.is_staged,
                    cipher: secret.cipher,
                    origin: secret.origin,
                    is_copy: secret.modes.contains(&AccessMode::Copy),
                })
            });
        verified.map_err(|error| {
            // Clients take this code for an outage: they try another datanode, or a new token.
            if !has_keys {
                let text = "this datanode has no keys for block tokens until it has registered with SCM: try again";
                return OpError::new(Code::BlockTokenVerificationFailed, text);
            }
            metrics::counter!(metric::DATANODE_TOKEN_REJECTIONS).increment(1);
            OpError::new(Code::BlockTokenVerificationFailed, error.to_string())
        })
    }

    /// Fails unless the token grants `access` to the whole container (local id 0).
    pub(crate) fn check_container(
        &self,
        token: Option<&str>,
        container: i64,
        access: Access,
    ) -> OpResult<()> {
        self.check_block(token, container, 0, access).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::ManualClock;

    use super::*;

    #[test]
    fn a_token_is_not_called_forged_before_its_key_has_arrived() {
        let [signer, restarted] =
            [(); 2].map(|()| Tokens::new(Arc::new(ManualClock::new(10)), Transport::plaintext()));
        let key = |id: u8| ozone_proto::scm::SecretKey {
            id: vec![id; 16].into(),
            created_ms: id.into(),
            expires_ms: 1000,
            key: vec![id; 32].into(),
        };
        signer.update_keys(&[key(2)]);
        let token = signer.read_token("om", block_of(1, 1));
        let check = || restarted.check_block(token.as_deref(), 1, 1, Access::Read);
        assert!(check().unwrap_err().message.contains("registered with SCM"));
        restarted.update_keys(&[key(1)]);
        assert!(!check().unwrap_err().message.contains("forged"));
        restarted.update_keys(&[key(1), key(2)]);
        check().unwrap();
    }
}
