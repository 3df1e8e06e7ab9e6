//! The shared secrets with which hosts prove their kind before they have certificates.

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use ozone_common::rng::{OsRng, Rng};
use ozone_security::join::JoinRole;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::manager_key::ManagerKey;
use super::variable;
use crate::host::token;

/// One recorded call lets an eavesdropper try guesses without a limit.
const MIN_SECRET_LEN: usize = 32;

/// A kind of host. Each has its own secret, so that a datanode cannot join as a manager.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// A host that runs an SCM, an OM, a datanode, an S3 gateway and the console.
    Manager,
    /// A datanode.
    Datanode,
    /// A host that mounts the cluster. The command exits once it has joined.
    Client,
    /// A client that also has the certificate of root.
    Administrator,
}

impl Kind {
    pub(super) fn is_server(self) -> bool {
        matches!(self, Self::Manager | Self::Datanode)
    }

    pub(super) fn roles(self) -> &'static [JoinRole] {
        match self {
            Self::Manager => token::Kind::Manager.roles(),
            Self::Datanode => token::Kind::Datanode.roles(),
            Self::Client | Self::Administrator => token::Kind::Client.roles(),
        }
    }

    /// Returns the environment variable with its secret.
    pub(super) fn variable(self) -> &'static str {
        match self {
            Self::Manager => "OZONE_MANAGER_SECRET",
            Self::Datanode => "OZONE_DATANODE_SECRET",
            Self::Client => "OZONE_CLIENT_SECRET",
            Self::Administrator => "OZONE_ADMINISTRATOR_SECRET",
        }
    }
}

/// The keys in the environment of this host.
pub(super) struct Secrets {
    pub(super) managers: ManagerKey,
    shared: Vec<Secret>,
}

impl Secrets {
    /// Fails unless they suffice for a host of the kind `own`.
    pub(super) fn of(own: Kind) -> Result<Self> {
        let (managers, mut shared) = (ManagerKey::of(own)?, Vec::new());
        for &kind in Kind::value_variants() {
            let text = variable(kind.variable());
            shared.extend(text.map(|it| Secret::new(kind, &it)).transpose()?);
        }
        let secrets = Self { managers, shared };
        secrets.get(own)?;
        Ok(secrets)
    }

    pub(super) fn all(&self) -> &[Secret] {
        &self.shared
    }

    pub(super) fn get(&self, kind: Kind) -> Result<&Secret> {
        let found = self.shared.iter().find(|it| it.kind == kind);
        found.with_context(|| {
            format!(
                "{} is not set: give the managers and each host of that kind one value from `openssl rand -hex 32`",
                kind.variable()
            )
        })
    }
}

/// The key of one kind of host.
pub(super) struct Secret {
    kind: Kind,
    key: LessSafeKey,
}

impl Secret {
    fn new(kind: Kind, text: &str) -> Result<Self> {
        let name = kind.variable();
        ensure!(
            text.len() >= MIN_SECRET_LEN,
            "{name} has fewer than {MIN_SECRET_LEN} characters: generate it with `openssl rand -hex 32`"
        );
        let root = hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes());
        let derived = hmac::sign(&root, name.as_bytes());
        let key = UnboundKey::new(&AES_256_GCM, derived.as_ref()).ok();
        let key =
            LessSafeKey::new(key.with_context(|| format!("cannot derive a key from {name}"))?);
        Ok(Self { kind, key })
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    /// Encrypts `value` as hexadecimal text, which opens only with the same `context`.
    pub(super) fn seal(&self, context: &str, value: &impl Serialize) -> Result<String> {
        let (mut nonce, mut bytes) = ([0; NONCE_LEN], serde_json::to_vec(value)?);
        OsRng.fill(&mut nonce);
        let unique = Nonce::assume_unique_for_key(nonce);
        self.key
            .seal_in_place_append_tag(unique, Aad::from(context), &mut bytes)
            .ok()
            .context("cannot encrypt a call")?;
        Ok(hex::encode([&nonce[..], &bytes[..]].concat()))
    }

    /// Returns `None` unless a holder of this secret has sealed `text` for `context`.
    pub(super) fn open<T: DeserializeOwned>(&self, context: &str, text: &str) -> Option<T> {
        let mut bytes = hex::decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let plain = self.key.open_in_place(nonce, Aad::from(context), sealed);
        serde_json::from_slice(plain.ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_with_its_secret_kind_and_context() {
        let secret = |kind, letter: &str| Secret::new(kind, &letter.repeat(32)).unwrap();
        let own = secret(Kind::Manager, "a");
        let sealed = own.seal("call", &7).unwrap();
        assert_eq!(own.open("call", &sealed), Some(7));
        assert_eq!(own.open::<u8>("another call", &sealed), None);
        assert_eq!(own.open::<u8>("call", &sealed[..8]), None);
        for other in [secret(Kind::Manager, "b"), secret(Kind::Datanode, "a")] {
            assert_eq!(other.open::<u8>("call", &sealed), None);
        }
        assert!(Secret::new(Kind::Manager, "short").is_err());
    }
}
