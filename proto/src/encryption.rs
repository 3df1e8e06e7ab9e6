//! The messages of encryption at rest.

use std::fmt;

pub use crate::framing::{Framing, WINDOW, WINDOW_CONTENT};
pub use crate::generated::ozone::encryption::*;
use crate::namespace::extent::Source;
use crate::namespace::{Extent, InlineSource, Secret};
use crate::om::KeyInfo;
pub use crate::secret::{Suite, WrappingKey};
use crate::settings::Encryption;

impl FileEncryption {
    /// Whether only a customer has the key.
    pub fn is_customer(&self) -> bool {
        self.kind() == KeyKind::Customer
    }

    /// Returns the wrapping key, if `key` is the customer's key of this file.
    pub fn unlock(&self, key: &[u8]) -> Option<WrappingKey> {
        let suite = if self.uses_hkdf {
            Suite::Authenticated
        } else {
            Suite::Legacy
        };
        WrappingKey::of_customer(key, &self.salt, suite).filter(|key| key.check() == self.check)
    }
}

impl From<&Encryption> for FileEncryption {
    fn from(default: &Encryption) -> Self {
        let kind = if default.is_named {
            KeyKind::Named
        } else {
            KeyKind::Default
        };
        Self {
            kind: kind.into(),
            key_name: default.key_name.clone(),
            ..Self::default()
        }
    }
}

impl Encryption {
    /// Returns the setting for a bucket key, as Apache Ozone calls it.
    pub fn named(key_name: String) -> Self {
        Self {
            is_named: true,
            key_name,
            ..Self::default()
        }
    }
}

impl fmt::Debug for CallerKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("CallerKeys").finish_non_exhaustive()
    }
}

impl Extent {
    /// Returns the secret of a block or of inline data.
    pub fn secret(&self) -> Option<&Secret> {
        match self.source.as_ref()? {
            Source::Block(block) => block.secret.as_ref(),
            Source::Inline(inline) => inline.secret.as_deref(),
        }
    }

    /// Whether it has the stored form of encrypted data, which clients neither send nor receive.
    pub fn is_concealed(&self) -> bool {
        self.secret()
            .is_some_and(|it| it.wrapped_by != 0 || matches!(self.source, Some(Source::Inline(_))))
    }

    /// Returns the id of the key that wraps its secret.
    pub fn wrapped_by(&self) -> Option<u64> {
        self.secret().map(|it| it.wrapped_by).filter(|id| *id != 0)
    }
}

impl InlineSource {
    /// Makes the window at `offset` the start of a new value. Returns its start in the former value.
    pub fn rebase(&mut self) -> u32 {
        let start = self
            .offset
            .saturating_sub(self.framing().lead(self.offset.into()) as u32);
        if let Some(secret) = self.secret.as_deref_mut() {
            *secret = secret.moved(start.into(), 0);
        }
        self.offset -= start;
        start
    }
}

impl KeyInfo {
    /// Returns the encryption of the key, if the reply has its inode.
    pub fn encryption(&self) -> Option<&FileEncryption> {
        self.inode.as_ref()?.row.as_ref()?.encryption.as_deref()
    }
}
