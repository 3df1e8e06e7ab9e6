//! Join tokens, with which a new host obtains its first certificates.
//!
//! A token is `oz1.<roles>.<base64>`. The last part holds a secret and the public key of the root CA, by which the host
//! recognizes SCM before it sends the token. SCM keeps the token's digest with its terms.

mod pin;
mod redeem;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ozone_common::rng::Rng;
use rustls::pki_types::CertificateDer;

pub use self::redeem::Joined;
use crate::credentials::CredentialError;
use crate::identity::{Role, Subject};
use crate::signer::SignError;
use crate::subtree::MountLimits;

const VERSION: &str = "oz1";
const SECRET_LEN: usize = 16;
/// Length of an uncompressed P-256 public key.
const ROOT_KEY_LEN: usize = 65;
/// Precedes the IP address in the subject of a join bundle that only one host may use.
const BOUND_PREFIX: &str = "from:";

/// A token is malformed, or cannot be redeemed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("this is not a complete join token: copy the whole word that begins with `{VERSION}.`")]
    Malformed,
    #[error("unknown role {0:?}: expected scm, om, datanode, gateway, recon or mount")]
    UnknownRole(String),
    /// SCM is unreachable, has another root CA, or refuses the token.
    #[error(transparent)]
    Sign(#[from] SignError),
    #[error(transparent)]
    Credentials(#[from] CredentialError),
}

/// A role that a token can grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum JoinRole {
    Scm,
    Om,
    Datanode,
    Gateway,
    Recon,
    Mount,
}

impl JoinRole {
    pub const ALL: [Self; 6] = [
        Self::Scm,
        Self::Om,
        Self::Datanode,
        Self::Gateway,
        Self::Recon,
        Self::Mount,
    ];

    /// Returns the role of the certificate that the host ends up with.
    pub fn role(self) -> Role {
        match self {
            Self::Scm => Role::ScmSub,
            Self::Om => Role::Om,
            Self::Datanode => Role::Datanode,
            Self::Gateway => Role::Gateway,
            Self::Recon => Role::Recon,
            Self::Mount => Role::Mount,
        }
    }
}

impl fmt::Display for JoinRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.role().node_type().to_lowercase())
    }
}

impl FromStr for JoinRole {
    type Err = JoinError;

    fn from_str(text: &str) -> Result<Self, JoinError> {
        let found = Self::ALL.into_iter().find(|role| role.to_string() == text);
        found.ok_or_else(|| JoinError::UnknownRole(text.to_owned()))
    }
}

/// The rights that a token grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinTerms {
    pub roles: BTreeSet<JoinRole>,
    /// The limits of the role `mount`. With any, the token can have no other role.
    pub limits: MountLimits,
    /// The name or IP address of the host, if its requests come from another address.
    pub address: Option<String>,
    /// The time until the token expires.
    pub valid: Duration,
    /// The number of hosts that may use the token.
    pub uses: u32,
}

/// A join token. Its `Display` form is secret.
#[derive(Clone)]
pub struct JoinToken {
    roles: BTreeSet<JoinRole>,
    secret: [u8; SECRET_LEN],
    root_key: Vec<u8>,
}

impl JoinToken {
    /// Generates a token for the cluster of `root`. It is valid once SCM has its [digest](Self::digest).
    pub fn generate(
        roles: BTreeSet<JoinRole>,
        root: &CertificateDer<'_>,
        rng: &dyn Rng,
    ) -> Result<Self, CredentialError> {
        let mut secret = [0; SECRET_LEN];
        rng.fill(&mut secret);
        let root_key = crate::chain::parse(root)?
            .public_key()
            .subject_public_key
            .data
            .to_vec();
        Ok(Self {
            roles,
            secret,
            root_key,
        })
    }

    pub fn roles(&self) -> &BTreeSet<JoinRole> {
        &self.roles
    }

    /// Returns the digest of the whole token, so SCM does not know one with altered roles.
    pub fn digest(&self) -> Vec<u8> {
        crate::digest(self.to_string().as_bytes())
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({:?})", self.roles)
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles: Vec<_> = self.roles.iter().map(ToString::to_string).collect();
        let bytes = URL_SAFE_NO_PAD.encode([&self.secret[..], &self.root_key[..]].concat());
        write!(f, "{VERSION}.{}.{bytes}", roles.join("-"))
    }
}

impl FromStr for JoinToken {
    type Err = JoinError;

    fn from_str(text: &str) -> Result<Self, JoinError> {
        let parts: Vec<_> = text.trim().splitn(3, '.').collect();
        let [VERSION, roles, bytes] = parts[..] else {
            return Err(JoinError::Malformed);
        };
        let bytes = URL_SAFE_NO_PAD
            .decode(bytes)
            .map_err(|_| JoinError::Malformed)?;
        match bytes.split_first_chunk::<SECRET_LEN>() {
            Some((secret, root_key)) if root_key.len() == ROOT_KEY_LEN => Ok(Self {
                roles: roles
                    .split('-')
                    .map(JoinRole::from_str)
                    .collect::<Result<_, _>>()?,
                secret: *secret,
                root_key: root_key.to_vec(),
            }),
            _ => Err(JoinError::Malformed),
        }
    }
}

/// Returns the name of a token in the audit log.
pub fn token_name(digest: &[u8]) -> String {
    hex::encode(&digest[..digest.len().min(6)])
}

/// Returns the host in the subject of a join bundle that is valid only from `source`.
pub fn bound_host(source: IpAddr) -> String {
    format!("{BOUND_PREFIX}{}", source.to_canonical())
}

/// Whether `subject` is a join bundle of a host other than `source`.
pub(crate) fn is_bound_elsewhere(subject: &Subject, source: IpAddr) -> bool {
    subject.role == Role::Join
        && subject.host.starts_with(BOUND_PREFIX)
        && subject.host != bound_host(source)
}
