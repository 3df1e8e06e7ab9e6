//! The key pair by which other hosts recognize a manager.
//!
//! All hosts of a kind share its [secret](super::secret). Any of them could seal an answer, and invite a new host into
//! a cluster of its own. So the managers' secret is a private key, which signs their answers.

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, Ed25519KeyPair, UnparsedPublicKey};

use super::secret::Kind;
use super::variable;

pub(super) const PUBLIC_VARIABLE: &str = "OZONE_MANAGER_PUBLIC_KEY";
/// Begins each Ed25519 public key in DER and Base64 (RFC 8410).
const PUBLIC_PREFIX: &str = "MCowBQYDK2VwAyEA";

/// The half of the pair that this host has.
pub(super) enum ManagerKey {
    Private(Ed25519KeyPair),
    Public([u8; ED25519_PUBLIC_KEY_LEN]),
}

impl ManagerKey {
    /// Reads the half for a host of this kind from the environment.
    pub(super) fn of(kind: Kind) -> Result<Self> {
        let (name, half) = match kind {
            Kind::Manager => (kind.variable(), "private"),
            _ => (PUBLIC_VARIABLE, "public"),
        };
        let key = variable(name).and_then(|it| Self::parse(kind, &it));
        key.with_context(|| {
            format!("set {name} to the managers' {half} Ed25519 key: docs/operations/containers.md has the commands")
        })
    }

    fn parse(kind: Kind, text: &str) -> Option<Self> {
        if kind == Kind::Manager {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&STANDARD.decode(text).ok()?);
            return pair.ok().map(Self::Private);
        }
        let bytes = STANDARD.decode(text.strip_prefix(PUBLIC_PREFIX)?).ok()?;
        bytes.try_into().ok().map(Self::Public)
    }

    /// Appends a signature to the sealed `answer` to `call`. That of a datanode is empty.
    pub(super) fn sign(&self, call: &str, answer: &str) -> String {
        let signature = match self {
            Self::Private(pair) => hex::encode(pair.sign(&message(call, answer))),
            Self::Public(_) => String::new(),
        };
        format!("{answer}.{signature}")
    }

    /// Returns the sealed answer in `signed`, if this host may trust it.
    ///
    /// A manager needs no signature: it calls managers with a secret that only they have. Other hosts call only managers.
    pub(super) fn verify<'a>(&self, call: &str, signed: &'a str) -> Option<&'a str> {
        let (answer, signature) = signed.split_once('.')?;
        if let Self::Public(key) = self {
            UnparsedPublicKey::new(&ED25519, key)
                .verify(&message(call, answer), &hex::decode(signature).ok()?)
                .ok()?;
        }
        Some(answer)
    }
}

fn message(call: &str, answer: &str) -> Vec<u8> {
    format!("{call}.{answer}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From OpenSSL.
    const PRIVATE_KEY: &str = "MC4CAQAwBQYDK2VwBCIEIETw2uW8Nrd3nY8Bg7oV3h3JDJ7shLF/Kof9Mbwj5eFc";
    const PUBLIC_KEY: &str = "MCowBQYDK2VwAyEATgjvlo3m1a4q4jYW6fT3mKVh5lyFBmw+hkDngNtWdDA=";

    #[test]
    fn a_host_trusts_only_the_answer_of_its_managers_to_its_call() {
        let manager = ManagerKey::parse(Kind::Manager, PRIVATE_KEY).unwrap();
        let other = ManagerKey::parse(Kind::Manager, &PRIVATE_KEY.replace('/', "+")).unwrap();
        let datanode = ManagerKey::parse(Kind::Datanode, PUBLIC_KEY).unwrap();
        let signed = manager.sign("call", "yes");
        assert_eq!(datanode.verify("call", &signed), Some("yes"));
        for forged in [
            datanode.sign("call", "yes"),
            other.sign("call", "yes"),
            manager.sign("another call", "yes"),
            signed.replace("yes", "no"),
        ] {
            assert_eq!(datanode.verify("call", &forged), None);
        }
        assert!(ManagerKey::parse(Kind::Datanode, PRIVATE_KEY).is_none());
    }
}
