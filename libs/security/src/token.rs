//! Block tokens, which authorize a client to access a block on a datanode.
//!
//! Example: Sam reads a file of 100 KiB that shares block B with a file of Ann. The OM checks Sam's rights, and signs a
//! token to read those 100 KiB of B. The datanode verifies it without a call, and returns none of Ann's bytes.
//!
//! A token names a user, a block, the access modes and an expiry time. The OM signs it with the current secret key.
//! Datanodes have the same keys and verify tokens locally. The formats are Apache Ozone's.

use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use ozone_common::ids::BlockId;
use ozone_proto::hdds::block_token_secret_proto::AccessModeProto;
use ozone_proto::hdds::{BlockTokenSecretProto, Pipeline, Uuid as UuidProto};
use ozone_proto::namespace::Secret;
use ozone_proto::scm::TokenHolder;
use ozone_proto::virtual_block::VirtualBlock;
use parking_lot::RwLock;
use prost::Message;
use uuid::Uuid;

use crate::secret_keys::{KeyStore, SecretKey, SecretKeys};

pub use crate::envelope::Token;

/// The kind of a block token.
pub const KIND: &str = "HDDS_BLOCK_TOKEN";

/// An operation that a token can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessMode {
    /// Read the block.
    Read,
    /// Write, extend and seal the block.
    Write,
    /// Copy the block's container between datanodes.
    Copy,
    /// Delete the block.
    Delete,
}

impl AccessMode {
    fn to_proto(self) -> AccessModeProto {
        match self {
            Self::Read => AccessModeProto::Read,
            Self::Write => AccessModeProto::Write,
            Self::Copy => AccessModeProto::Copy,
            Self::Delete => AccessModeProto::Delete,
        }
    }

    fn from_proto(mode: AccessModeProto) -> Self {
        match mode {
            AccessModeProto::Read => Self::Read,
            AccessModeProto::Write => Self::Write,
            AccessModeProto::Copy => Self::Copy,
            AccessModeProto::Delete => Self::Delete,
        }
    }
}

impl fmt::Display for AccessMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_proto().as_str_name())
    }
}

/// Why a datanode refuses a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The request has no token.
    #[error("a block token is needed for block {block}")]
    Missing { block: BlockId },
    /// The token cannot be parsed as a block token.
    #[error("malformed block token: {reason}")]
    Malformed { reason: String },
    /// The signing key is of another cluster, has expired, or has not arrived yet.
    #[error(
        "block token has the unknown or expired key {0}: get a new token, and check that the datanode reaches SCM"
    )]
    UnknownKey(Uuid),
    /// The signature does not match the content.
    #[error("forged block token: invalid signature")]
    Forged,
    /// The user was disabled, or the certificate revoked, after the token was issued.
    #[error("the block tokens of {holder} are revoked: get a new token from the OM")]
    Revoked {
        /// The user, or the id in the certificate of a service.
        holder: String,
    },
    /// The token has expired.
    #[error("block token of {owner} expired at {expired_ms} (now {now_ms}, ms since the epoch)")]
    Expired {
        /// The token's user.
        owner: String,
        /// Expiry time in ms since the epoch.
        expired_ms: u64,
        /// Current time in ms since the epoch.
        now_ms: u64,
    },
    /// The token is for another block.
    #[error("block token of {owner} is for {found}, not for block {wanted}")]
    WrongBlock {
        /// The token's user.
        owner: String,
        /// The block in the token.
        found: String,
        /// The requested block.
        wanted: BlockId,
    },
    /// A write exceeds the token's maximum block length.
    #[error("block token of {owner} for block {block} allows {allowed} bytes, not {wanted}")]
    TooLong {
        /// The token's user.
        owner: String,
        block: BlockId,
        /// Maximum block length in bytes.
        allowed: u64,
        /// End offset of the write.
        wanted: u64,
    },
    /// The token covers only other bytes of the block.
    #[error("block token of {owner} for block {block} does not cover the requested bytes")]
    OutOfRange {
        /// The token's user.
        owner: String,
        block: BlockId,
    },
    /// The token does not allow the access mode.
    #[error("block token of {owner} for block {block} does not allow {mode}")]
    ModeNotAllowed {
        /// The token's user.
        owner: String,
        block: BlockId,
        /// The requested mode.
        mode: AccessMode,
    },
}

/// The claims of a block token.
#[derive(Debug, Clone, PartialEq)]
pub struct BlockTokenSecret {
    /// The encoded `LoadOrigin` of a Hadoop client.
    pub origin: Option<Vec<u8>>,
    /// The client whose revocation ends the token. `None` without security, and in the tokens of servers.
    pub holder: Option<Box<TokenHolder>>,
    /// Short name of the user.
    pub owner: String,
    pub block: BlockId,
    /// Expiry time in ms since the epoch.
    pub expires_ms: u64,
    /// The pipeline whose members write the block on behalf of the holder, which needs no write mode.
    pub pipeline: Option<String>,
    /// The secret with which that member encrypts the block.
    pub cipher: Option<Secret>,
    /// The block is staged: a commit is acknowledged only when all members of its pipeline hold it.
    pub is_staged: bool,
    /// The content of the block, if it is virtual.
    pub virtual_block: Option<Box<VirtualBlock>>,
    /// The allowed access modes.
    pub modes: Vec<AccessMode>,
    /// Maximum block length for writes, in bytes.
    pub max_length: u64,
    /// The byte ranges that may be read. Empty for the whole block.
    pub readable: Vec<Range<u64>>,
    /// The units from which a datanode decodes those ranges of a striped block. They are signed, because the holder
    /// could learn other bytes by naming false ones.
    pub units: Option<Box<Pipeline>>,
}

impl BlockTokenSecret {
    /// Returns a token with these claims, signed with `key`.
    pub fn sign(&self, key: &SecretKey) -> Token {
        let modes = self.modes.iter().map(|mode| mode.to_proto() as i32);
        let uses_cipher = self.cipher.is_some()
            || self
                .virtual_block
                .as_ref()
                .is_some_and(|it| it.is_encrypted);
        let (cipher_modes, modes) = modes.partition(|_| uses_cipher);
        let service = block_text(self.block);
        let secret = BlockTokenSecretProto {
            owner_id: self.owner.clone(),
            origin: self.origin.clone().map(Into::into),
            holder: self.holder.as_ref().map(|it| it.encode_to_vec().into()),
            block_id: service.clone(),
            expiry_date: self.expires_ms,
            pipeline: self.pipeline.clone(),
            staged: self.is_staged.then_some(true),
            virtual_block: self
                .virtual_block
                .as_ref()
                .map(|block| block.encode_to_vec().into()),
            modes,
            cipher_modes,
            secret: self.cipher.map(|it| it.encode_to_vec().into()),
            max_length: self.max_length,
            secret_key_id: Some(uuid_to_proto(key.id)),
            units: self.units.as_deref().cloned(),
            readable: self
                .readable
                .iter()
                .flat_map(|range| [range.start, range.end])
                .collect(),
        };
        let identifier = secret.encode_to_vec();
        Token {
            password: key.sign(&identifier),
            identifier,
            kind: KIND.to_owned(),
            service,
        }
    }
}

impl BlockTokenSecret {
    /// Checks that the token allows reading the bytes from `start` to `end`.
    pub fn check_range(&self, start: u64, end: u64) -> Result<(), TokenError> {
        let covers = |range: &Range<u64>| range.start <= start && end <= range.end;
        match self.readable.is_empty() || self.readable.iter().any(covers) {
            true => Ok(()),
            false => Err(TokenError::OutOfRange {
                owner: self.owner.clone(),
                block: self.block,
            }),
        }
    }

    /// Checks that the token allows writes up to offset `end`.
    pub fn check_length(&self, end: u64) -> Result<(), TokenError> {
        if end <= self.max_length {
            return Ok(());
        }
        Err(TokenError::TooLong {
            owner: self.owner.clone(),
            block: self.block,
            allowed: self.max_length,
            wanted: end,
        })
    }
}

/// Verifies tokens against a datanode's keys.
#[derive(Clone)]
pub struct TokenVerifier {
    keys: KeyStore,
    /// By their text. Each use checks the claims and the key again, so an entry grants no more than its token.
    authentic: Arc<RwLock<HashMap<String, BlockTokenSecretProto>>>,
}

/// Bounds of the tokens whose signature a verifier remembers: their number, and the length of one.
const MAX_AUTHENTIC: usize = 1024;
const MAX_AUTHENTIC_BYTES: usize = 1024;

impl TokenVerifier {
    /// Creates a verifier that follows updates to `keys`.
    pub fn new(keys: KeyStore) -> Self {
        Self {
            keys,
            authentic: Arc::default(),
        }
    }

    /// Like [`Self::verify_token`], for the text encoding.
    pub fn verify_text(
        &self,
        token: &str,
        block: BlockId,
        mode: AccessMode,
        now_ms: u64,
    ) -> Result<BlockTokenSecret, TokenError> {
        if token.is_empty() {
            return Err(TokenError::Missing { block });
        }
        let known = self.authentic.read().get(token).cloned();
        if let Some(proto) = known {
            trusted_key(&self.keys.keys(), &proto, now_ms)?;
            return Self::check_claims(proto, block, mode, now_ms);
        }
        let proto = self.verify_signature(&Token::decode_text(token)?, now_ms)?;
        // An entry outlasts its token, and the key of a file must not.
        let has_secret = proto.secret.is_some() || !proto.cipher_modes.is_empty();
        if token.len() <= MAX_AUTHENTIC_BYTES && !has_secret {
            let mut authentic = self.authentic.write();
            if authentic.len() >= MAX_AUTHENTIC {
                authentic.clear();
            }
            authentic.insert(token.to_owned(), proto.clone());
        }
        Self::check_claims(proto, block, mode, now_ms)
    }

    /// Like [`Self::verify_token`], for the protobuf encoding.
    pub fn verify(
        &self,
        token: &[u8],
        block: BlockId,
        mode: AccessMode,
        now_ms: u64,
    ) -> Result<BlockTokenSecret, TokenError> {
        if token.is_empty() {
            return Err(TokenError::Missing { block });
        }
        self.verify_token(&Token::decode(token)?, block, mode, now_ms)
    }

    /// Checks that the token allows `mode` on `block` at `now_ms`, and returns its claims.
    pub fn verify_token(
        &self,
        token: &Token,
        block: BlockId,
        mode: AccessMode,
        now_ms: u64,
    ) -> Result<BlockTokenSecret, TokenError> {
        Self::check_claims(self.verify_signature(token, now_ms)?, block, mode, now_ms)
    }

    fn check_claims(
        proto: BlockTokenSecretProto,
        block: BlockId,
        mode: AccessMode,
        now_ms: u64,
    ) -> Result<BlockTokenSecret, TokenError> {
        let owner = proto.owner_id.clone();
        if proto.expiry_date <= now_ms {
            return Err(TokenError::Expired {
                owner,
                expired_ms: proto.expiry_date,
                now_ms,
            });
        }
        if proto.block_id != block_text(block) {
            return Err(TokenError::WrongBlock {
                owner,
                found: proto.block_id,
                wanted: block,
            });
        }
        let modes: Vec<_> = proto
            .modes()
            .chain(proto.cipher_modes())
            .map(AccessMode::from_proto)
            .collect();
        if !modes.contains(&mode) {
            return Err(TokenError::ModeNotAllowed { owner, block, mode });
        }
        Ok(BlockTokenSecret {
            origin: proto.origin.as_deref().map(<[u8]>::to_vec),
            holder: proto
                .holder
                .map(Box::<TokenHolder>::decode)
                .transpose()
                .map_err(malformed)?,
            owner,
            block,
            expires_ms: proto.expiry_date,
            pipeline: proto.pipeline,
            cipher: proto
                .secret
                .map(Secret::decode)
                .transpose()
                .map_err(malformed)?,
            is_staged: proto.staged == Some(true),
            virtual_block: proto
                .virtual_block
                .map(Box::<VirtualBlock>::decode)
                .transpose()
                .map_err(malformed)?,
            modes,
            max_length: proto.max_length,
            units: proto.units.map(Box::new),
            readable: proto
                .readable
                .as_chunks()
                .0
                .iter()
                .map(|[start, end]| *start..*end)
                .collect(),
        })
    }

    /// Verifies the signature and returns the decoded claims.
    fn verify_signature(
        &self,
        token: &Token,
        now_ms: u64,
    ) -> Result<BlockTokenSecretProto, TokenError> {
        if token.kind != KIND {
            return Err(malformed(format!("unexpected kind {:?}", token.kind)));
        }
        let identifier = token.identifier.as_slice();
        let proto = BlockTokenSecretProto::decode(identifier).map_err(malformed)?;
        if !trusted_key(&self.keys.keys(), &proto, now_ms)?.verify(identifier, &token.password) {
            return Err(TokenError::Forged);
        }
        Ok(proto)
    }
}

/// Returns the key that a token names. Fails if it has expired or was withdrawn.
fn trusted_key<'a>(
    keys: &'a SecretKeys,
    proto: &BlockTokenSecretProto,
    now_ms: u64,
) -> Result<&'a SecretKey, TokenError> {
    let id = proto.secret_key_id.as_ref().map(uuid_from_proto);
    let id = id.ok_or_else(|| malformed("no secret key id"))?;
    let key = keys.get(id).filter(|key| !key.is_expired(now_ms));
    key.ok_or(TokenError::UnknownKey(id))
}

pub(crate) fn malformed(reason: impl ToString) -> TokenError {
    TokenError::Malformed {
        reason: reason.to_string(),
    }
}

/// Formats a block id as in Ozone's tokens.
fn block_text(block: BlockId) -> String {
    format!("conID: {} locID: {}", block.container, block.local)
}

fn uuid_to_proto(id: Uuid) -> UuidProto {
    let (most, least) = id.as_u64_pair();
    UuidProto {
        most_sig_bits: most.cast_signed(),
        least_sig_bits: least.cast_signed(),
    }
}

fn uuid_from_proto(proto: &UuidProto) -> Uuid {
    let (most, least) = (proto.most_sig_bits, proto.least_sig_bits);
    Uuid::from_u64_pair(most.cast_unsigned(), least.cast_unsigned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ozone_common::rng::SeededRng;

    use super::*;

    const BLOCK: BlockId = BlockId::new(3, 77);
    const NOW: u64 = 1_000_000;

    fn key(seed: u64) -> SecretKey {
        SecretKey::generate(&SeededRng::new(seed), NOW, Duration::from_secs(3600))
    }

    fn secret() -> BlockTokenSecret {
        BlockTokenSecret {
            origin: None,
            holder: None,
            virtual_block: None,
            cipher: None,
            units: None,
            is_staged: false,
            readable: Vec::new(),
            pipeline: None,
            owner: "alice".to_owned(),
            block: BLOCK,
            expires_ms: NOW + 1000,
            modes: vec![AccessMode::Read, AccessMode::Write],
            max_length: 256 << 20,
        }
    }

    fn verifier() -> TokenVerifier {
        TokenVerifier::new(KeyStore::new(SecretKeys::new([key(1)])))
    }

    fn verify(token: &Token) -> Result<BlockTokenSecret, TokenError> {
        verifier().verify_text(&token.encode_text(), BLOCK, AccessMode::Read, NOW)
    }

    #[test]
    fn signed_token_verifies_in_both_encodings() {
        let token = secret().sign(&key(1));
        assert_eq!(token.service, "conID: 3 locID: 77");
        assert_eq!(verify(&token).unwrap(), secret());
        let bytes = verifier().verify(&token.encode(), BLOCK, AccessMode::Write, NOW);
        assert_eq!(bytes.unwrap(), secret());
    }

    #[test]
    fn a_remembered_token_grants_only_its_claims_and_ends_with_its_key() {
        let keys = KeyStore::new(SecretKeys::new([key(1)]));
        let (verifier, text) = (
            TokenVerifier::new(keys.clone()),
            secret().sign(&key(1)).encode_text(),
        );
        let check = |block, mode, now_ms| verifier.verify_text(&text, block, mode, now_ms);
        for _ in 0..2 {
            assert_eq!(check(BLOCK, AccessMode::Read, NOW), Ok(secret()));
        }
        assert_eq!(verifier.authentic.read().len(), 1);
        let other = check(BlockId::new(3, 78), AccessMode::Read, NOW);
        assert!(matches!(other, Err(TokenError::WrongBlock { .. })));
        let deletion = check(BLOCK, AccessMode::Delete, NOW);
        assert!(matches!(deletion, Err(TokenError::ModeNotAllowed { .. })));
        let late = check(BLOCK, AccessMode::Read, NOW + 1000);
        assert!(matches!(late, Err(TokenError::Expired { .. })));
        keys.update(SecretKeys::new([key(2)]));
        assert_eq!(
            check(BLOCK, AccessMode::Read, NOW),
            Err(TokenError::UnknownKey(key(1).id))
        );
    }

    #[test]
    fn a_verifier_remembers_no_forged_token_and_a_bounded_number_of_others() {
        let verifier = verifier();
        let check =
            |token: Token| verifier.verify_text(&token.encode_text(), BLOCK, AccessMode::Read, NOW);
        let forger = SecretKey {
            id: key(1).id,
            ..key(2)
        };
        for _ in 0..2 {
            assert_eq!(check(secret().sign(&forger)), Err(TokenError::Forged));
        }
        for max_length in 0..=MAX_AUTHENTIC as u64 {
            check(
                BlockTokenSecret {
                    max_length,
                    ..secret()
                }
                .sign(&key(1)),
            )
            .unwrap();
        }
        assert!(verifier.authentic.read().len() <= MAX_AUTHENTIC);
    }

    #[test]
    fn missing_and_malformed_tokens_have_distinct_errors() {
        let verifier = verifier();
        let missing = verifier.verify_text("", BLOCK, AccessMode::Read, NOW);
        assert_eq!(missing, Err(TokenError::Missing { block: BLOCK }));
        for text in ["!", "AAAA", "AAAAAAA"] {
            let outcome = verifier.verify_text(text, BLOCK, AccessMode::Read, NOW);
            assert!(
                matches!(outcome, Err(TokenError::Malformed { .. })),
                "{text}"
            );
        }
        let mut other = secret().sign(&key(1));
        other.kind = "OzoneToken".to_owned();
        assert!(matches!(verify(&other), Err(TokenError::Malformed { .. })));
    }

    #[test]
    fn token_signed_with_an_untrusted_key_is_refused() {
        let foreign = verify(&secret().sign(&key(2)));
        assert_eq!(foreign, Err(TokenError::UnknownKey(key(2).id)));
        let mut same_id = key(2);
        same_id.id = key(1).id;
        let forged = verify(&secret().sign(&same_id));
        assert_eq!(forged, Err(TokenError::Forged));
        let token = secret().sign(&key(1));
        let late = verifier().verify_token(&token, BLOCK, AccessMode::Read, NOW + 3_600_000);
        assert!(matches!(late, Err(TokenError::UnknownKey(_))));
    }

    #[test]
    fn every_bit_flip_is_detected() {
        let token = secret().sign(&key(1));
        for at in 0..token.identifier.len() * 8 {
            let mut changed = token.clone();
            changed.identifier[at / 8] ^= 1 << (at % 8);
            assert!(verify(&changed).is_err(), "identifier bit {at}");
        }
        for at in 0..token.password.len() * 8 {
            let mut changed = token.clone();
            changed.password[at / 8] ^= 1 << (at % 8);
            assert_eq!(
                verify(&changed),
                Err(TokenError::Forged),
                "password bit {at}"
            );
        }
    }

    #[test]
    fn expiry_block_modes_and_length_are_enforced() {
        let (token, verifier) = (secret().sign(&key(1)), verifier());
        let late = verifier.verify_token(&token, BLOCK, AccessMode::Read, NOW + 1000);
        assert!(matches!(late, Err(TokenError::Expired { .. })));
        let other = BlockId::new(3, 78);
        let elsewhere = verifier.verify_token(&token, other, AccessMode::Read, NOW);
        assert!(matches!(elsewhere, Err(TokenError::WrongBlock { .. })));
        let delete = verifier.verify_token(&token, BLOCK, AccessMode::Delete, NOW);
        let text = delete.unwrap_err().to_string();
        assert!(text.contains("DELETE") && text.contains("3/77"), "{text}");
        let good = secret();
        good.check_length(good.max_length).unwrap();
        let text = good
            .check_length(good.max_length + 1)
            .unwrap_err()
            .to_string();
        assert!(text.contains("268435456 bytes, not 268435457"), "{text}");
    }
}
