//! The stored form of an object. With a key it is a random nonce and the output of AES-256-GCM. Without one it is a
//! digest and the content. Both forms cover the object's name, so that one object cannot pass for another.

use std::path::Path;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::digest::SHA256_OUTPUT_LEN;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{hkdf, hmac};

use crate::error::{BackupError, Result, at};

const MIN_SECRET_BYTES: usize = 32;
/// The [`Cipher::id`] without a key.
const PLAIN: &str = "plain";

pub(crate) struct Cipher {
    /// Names chunks, so that a name does not confirm a guess of the content.
    naming: hmac::Key,
    sealing: Option<LessSafeKey>,
}

fn digest(name: &str, content: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, name.as_bytes()), content)
}

impl Cipher {
    pub(crate) fn plain() -> Self {
        Self {
            naming: hmac::Key::new(hmac::HMAC_SHA256, &[]),
            sealing: None,
        }
    }

    /// Derives the keys from a file. Surrounding white space does not count, because a copy by hand may change it.
    pub(crate) fn from_file(path: &Path) -> Result<Self> {
        let secret = std::fs::read(path).map_err(at(path))?;
        let secret = secret.trim_ascii();
        if secret.len() < MIN_SECRET_BYTES {
            return Err(BackupError::Invalid(format!(
                "the key in {} has fewer than {MIN_SECRET_BYTES} characters: create one with `head -c 32 /dev/urandom | base64`",
                path.display()
            )));
        }
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, b"ozone backup 1").extract(secret);
        let naming = root
            .expand(&[b"naming"], hmac::HMAC_SHA256)
            .map_err(|_| BackupError::Encryption)?;
        let sealing = root
            .expand(&[b"sealing"], &AES_256_GCM)
            .map_err(|_| BackupError::Encryption)?;
        Ok(Self {
            naming: naming.into(),
            sealing: Some(LessSafeKey::new(sealing.into())),
        })
    }

    /// Returns a word that tells keys apart.
    pub(crate) fn id(&self) -> String {
        match self.sealing {
            Some(_) => self.chunk_name(&[])[..16].to_owned(),
            None => PLAIN.to_owned(),
        }
    }

    pub(crate) fn chunk_name(&self, content: &[u8]) -> String {
        hex::encode(hmac::sign(&self.naming, content))
    }

    pub(crate) fn seal(&self, name: &str, mut content: Vec<u8>) -> Result<Vec<u8>> {
        let Some(key) = &self.sealing else {
            return Ok([digest(name, &content).as_ref(), &content[..]].concat());
        };
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new()
            .fill(&mut nonce)
            .map_err(|_| BackupError::Encryption)?;
        let tag = key
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(name),
                &mut content,
            )
            .map_err(|_| BackupError::Encryption)?;
        Ok([&nonce[..], &content[..], tag.as_ref()].concat())
    }

    /// Returns `None` unless `stored` is the output of [`seal`](Self::seal) for this name.
    pub(crate) fn open(&self, name: &str, mut stored: Vec<u8>) -> Option<Vec<u8>> {
        let Some(key) = &self.sealing else {
            let (expected, content) = stored.split_at_checked(SHA256_OUTPUT_LEN)?;
            return (digest(name, content).as_ref() == expected).then(|| content.to_vec());
        };
        let (nonce, sealed) = stored.split_first_chunk_mut::<NONCE_LEN>()?;
        let opened = key.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(name),
            sealed,
        );
        opened.ok().map(|content| content.to_vec())
    }
}
