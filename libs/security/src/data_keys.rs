//! Encryption of stored secrets with AES-256-GCM. A ciphertext is a string, so it takes the place of the secret in
//! commands and rows.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ozone_common::rng::Rng;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::credentials::{CredentialError, create_private_dir, read_optional, write_file};

/// Length of a key in bytes.
pub const KEY_LEN: usize = 32;
/// Marks a ciphertext. No command line can pass its first character in a secret.
const PREFIX: &str = "\0gcm:";
const FILE: &str = "data.keys";

/// Whether `text` is a ciphertext.
pub fn is_encrypted(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// The keys of a cluster. The first one encrypts. There are several after a rotation, or after SCM has lost its state.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DataKeys(Vec<[u8; KEY_LEN]>);

impl DataKeys {
    /// Takes the keys that have the right length.
    pub fn new<K: AsRef<[u8]>>(keys: impl IntoIterator<Item = K>) -> Self {
        let sized = |key: K| <[u8; KEY_LEN]>::try_from(key.as_ref()).ok();
        Self(keys.into_iter().filter_map(sized).collect())
    }

    /// Returns the bytes of each key.
    pub fn keys(&self) -> &[[u8; KEY_LEN]] {
        &self.0
    }

    /// Reads the keys in `dir`, if there are any. Blocking.
    pub fn load(dir: &Path) -> Result<Self, CredentialError> {
        let content = read_optional(dir.join(FILE))?.unwrap_or_default();
        Ok(Self::new(content.chunks(KEY_LEN)))
    }

    /// Durably writes the keys to a private file in `dir`. Blocking.
    pub fn save(&self, dir: &Path) -> Result<(), CredentialError> {
        create_private_dir(dir)?;
        write_file(dir, FILE, self.0.as_flattened(), 0o600)
    }

    /// Returns the ciphertext, or `None` if there is no key.
    pub fn encrypt(&self, secret: &str, rng: &dyn Rng) -> Option<String> {
        let (mut nonce, mut bytes) = ([0; NONCE_LEN], secret.as_bytes().to_vec());
        rng.fill(&mut nonce);
        cipher(self.0.first()?)?
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut bytes,
            )
            .ok()?;
        bytes.extend(nonce);
        Some(format!("{PREFIX}{}", STANDARD.encode(bytes)))
    }

    /// Returns the secret, or `None` if no key fits.
    pub fn decrypt(&self, text: &str) -> Option<String> {
        let bytes = STANDARD.decode(text.strip_prefix(PREFIX)?).ok()?;
        let (sealed, nonce) = bytes.split_last_chunk::<NONCE_LEN>()?;
        self.0.iter().find_map(|key| {
            let (nonce, mut sealed) = (Nonce::assume_unique_for_key(*nonce), sealed.to_vec());
            let secret = cipher(key)?.open_in_place(nonce, Aad::empty(), &mut sealed);
            String::from_utf8(secret.ok()?.to_vec()).ok()
        })
    }
}

fn cipher(key: &[u8; KEY_LEN]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key)
        .ok()
        .map(LessSafeKey::new)
}

#[cfg(test)]
mod tests {
    use ozone_common::rng::OsRng;

    use super::*;

    #[test]
    fn any_key_of_the_list_decrypts_and_no_other() {
        let (old, new) = ([1u8; KEY_LEN], [2u8; KEY_LEN]);
        let text = DataKeys::new([old]).encrypt("mellon", &OsRng).unwrap();
        assert!(is_encrypted(&text) && !text.contains("mellon"));
        assert_eq!(DataKeys::new([new, old]).decrypt(&text).unwrap(), "mellon");
        assert_eq!(DataKeys::new([new]).decrypt(&text), None);
    }
}
