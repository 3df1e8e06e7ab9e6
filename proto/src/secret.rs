//! The ciphers of file content and of its secrets (docs/design/security.md).
//!
//! Nonces and counters start at zero, because each writer has its own random key and uses each position of its stream once.
//! The ciphertext does not depend on the block, so a writer resends a chunk to another block unchanged.

use std::fmt;

use ozone_cipher::{
    TAG_BYTES, apply_keystream, decrypt_key, decrypt_windows, derive_key, encrypt_key,
    encrypt_windows, unwrap_key, wrap_key,
};
use prost::Message;
use prost::bytes::{Bytes, BytesMut};

use crate::framing::{Framing, WINDOW, WINDOW_CONTENT};
use crate::namespace::{Secret, Wrapping};

/// The purposes of derived keys. They are part of the stored format.
const FOR_WRAPPING: &[u8] = b"ozone key wrap";
const FOR_CUSTOMER_FILE: &[u8] = b"ozone customer file";
const FOR_HADOOP_BLOCK: &[u8] = b"ozone hadoop block";
const FOR_SUCCESSOR: &[u8] = b"ozone successor";
const FOR_SUCCESSOR_SALT: &[u8] = b"ozone successor salt";

/// The length of the salt before a sealed successor.
const SALT_BYTES: usize = 16;

/// The constructions of encrypted data. Readers accept both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Suite {
    /// Those of the data that release 0.4.0 has written.
    Legacy,
    /// Those of docs/design/security.md.
    #[default]
    Authenticated,
}

impl Secret {
    /// Draws a new key from `random`, which must be cryptographically secure.
    pub fn generate(mut random: impl FnMut() -> u64) -> Self {
        Self {
            key0: random(),
            key1: random(),
            key2: random(),
            key3: random(),
            ..Self::default()
        }
    }

    /// Returns the secret for the same ciphertext after it has moved from the offset `from` to the offset `to`.
    #[must_use]
    pub fn moved(self, from: u64, to: u64) -> Self {
        let shift = self.shift.wrapping_add(from).wrapping_sub(to);
        Self { shift, ..self }
    }

    /// Returns the secret for a run of `length` bytes of content, at `position` of the key's stream and at `offset` of
    /// a block. With tags, `position` must be the start of a window.
    #[must_use]
    pub fn for_run(self, suite: Suite, position: u64, offset: u64, length: u64) -> Self {
        let windows_end = match suite {
            Suite::Legacy => 0,
            Suite::Authenticated => position.saturating_add(suite.stored_length(length)),
        };
        Self {
            shift: position.wrapping_sub(offset),
            windows_end,
            ..self
        }
    }

    /// Returns a value that is equal for runs that continue one another in a block.
    #[must_use]
    pub fn stream(self) -> Self {
        Self {
            windows_end: self.windows_end.min(1),
            ..self
        }
    }

    /// Appends the whole content of [a run](Self::for_run) to `block`, encrypted.
    pub fn encrypt<'a>(&self, content: impl IntoIterator<Item = &'a [u8]>, block: &mut Vec<u8>) {
        let start = block.len();
        if self.windows_end == 0 {
            content
                .into_iter()
                .for_each(|part| block.extend_from_slice(part));
            return self.apply(start as u64, &mut block[start..]);
        }
        let filled = |block: &[u8]| (block.len() - start) as u64 % WINDOW;
        for mut part in content {
            while !part.is_empty() {
                let length = part.len().min((WINDOW_CONTENT - filled(block)) as usize);
                block.extend_from_slice(&part[..length]);
                part = &part[length..];
                if filled(block) == WINDOW_CONTENT {
                    block.extend_from_slice(&[0; TAG_BYTES]);
                }
            }
        }
        if filled(block) > 0 {
            block.extend_from_slice(&[0; TAG_BYTES]);
        }
        let [from, to] = [start, block.len()].map(|at| self.shift.wrapping_add(at as u64));
        assert!(
            from.is_multiple_of(WINDOW) && to == self.windows_end,
            "the content is not that of the secret's run"
        );
        encrypt_windows(&self.key(), from / WINDOW, &mut block[start..]);
    }

    /// Returns `length` bytes of content at `offset`, from their [stored bytes](Framing::stored). Returns `None` if
    /// those fail authentication.
    pub fn decrypt(&self, offset: u64, length: u64, mut stored: BytesMut) -> Option<Bytes> {
        let framing = Framing::of(Some(self));
        if !framing.has_tags() {
            self.apply(offset, &mut stored);
            return Some(stored.freeze());
        }
        let first = offset.wrapping_add(self.shift) / WINDOW;
        let available = decrypt_windows(&self.key(), first, &mut stored)?;
        let from = framing.lead(offset) as usize;
        let to = from.saturating_add(length as usize);
        (to <= available).then(|| stored.freeze().slice(from..to))
    }

    /// Encrypts or decrypts `data`, which starts at `offset` of its block, with AES-CTR.
    pub fn apply(&self, offset: u64, data: &mut [u8]) {
        apply_keystream(&self.key(), offset.wrapping_add(self.shift), data);
    }

    /// Returns the id of the key that wraps it, unless that is a customer's.
    pub fn named_key(&self) -> Option<u64> {
        Some(self.wrapped_by).filter(|id| ![0, WrappingKey::CUSTOMER].contains(id))
    }

    /// Encrypts the secret of a copy of this secret's content, so that the erasure of this one erases both. The salt is a
    /// digest of `successor`, so no key encrypts two different values.
    pub fn seal_successor(&self, successor: &Self) -> Bytes {
        let mut window = successor.encode_to_vec();
        let digest = derive_key(&window, &[], FOR_SUCCESSOR_SALT);
        let salt = &digest[..SALT_BYTES];
        window.extend_from_slice(&[0; TAG_BYTES]);
        encrypt_windows(&self.successor_key(salt), 0, &mut window);
        [salt, &window[..]].concat().into()
    }

    /// Reverses [`seal_successor`](Self::seal_successor). Returns `None` if another key has sealed it, or if it was changed.
    pub fn open_successor(&self, sealed: &[u8]) -> Option<Self> {
        let (salt, window) = sealed.split_at_checked(SALT_BYTES)?;
        let mut window = window.to_vec();
        let length = decrypt_windows(&self.successor_key(salt), 0, &mut window)?;
        Self::decode(&window[..length]).ok().filter(|_| length > 0)
    }

    fn successor_key(&self, salt: &[u8]) -> [u8; 32] {
        derive_key(&self.key::<40>(), salt, FOR_SUCCESSOR)
    }

    /// Returns the first `N` bytes of its five words.
    fn key<const N: usize>(&self) -> [u8; N] {
        let words = [self.key0, self.key1, self.key2, self.key3, self.key4].map(u64::to_be_bytes);
        std::array::from_fn(|index| words[index / 8][index % 8])
    }

    fn with_key(self, key: &[u8], wrapped_by: u64, wrapping: Wrapping) -> Self {
        let words = key.as_chunks::<8>().0;
        let [key0, key1, key2, key3, key4] =
            std::array::from_fn(|index| words.get(index).copied().map_or(0, u64::from_be_bytes));
        Self {
            key0,
            key1,
            key2,
            key3,
            key4,
            wrapped_by,
            wrapping: wrapping.into(),
            ..self
        }
    }
}

/// Encrypts secrets. They are random, so they need no nonce, and the extents of one writer stay mergeable.
#[derive(Clone, Copy)]
pub struct WrappingKey {
    id: u64,
    bytes: [u8; 32],
    /// The key of AES-KW. It is derived, because `bytes` also decrypts unauthenticated blocks.
    subkey: [u8; 32],
}

impl WrappingKey {
    /// The id of all keys that derive from a customer's.
    pub const CUSTOMER: u64 = 1;

    /// `id` must not be 0.
    pub fn new(id: u64, bytes: [u8; 32]) -> Self {
        let subkey = derive_key(&bytes, &[], FOR_WRAPPING);
        Self { id, bytes, subkey }
    }

    /// Derives the key of one file from a customer's. `key` and `salt` must have 32 bytes.
    pub fn of_customer(key: &[u8], salt: &[u8], suite: Suite) -> Option<Self> {
        let (key, salt): (&[u8; 32], [u8; 32]) = (key.try_into().ok()?, salt.try_into().ok()?);
        let bytes = match suite {
            Suite::Legacy => encrypt_key(key, salt),
            Suite::Authenticated => derive_key(key, &salt, FOR_CUSTOMER_FILE),
        };
        Some(Self::new(Self::CUSTOMER, bytes))
    }

    /// Returns the value of `wrapped_by` in its secrets.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the key itself.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.bytes
    }

    /// Returns a public value that tells this key from others.
    pub fn check(&self) -> u64 {
        self.wrap(Secret::default(), Suite::Legacy).key0
    }

    /// Returns the stored form of a secret.
    pub fn wrap(&self, secret: Secret, suite: Suite) -> Secret {
        let key = secret.key();
        match suite {
            Suite::Legacy => {
                secret.with_key(&encrypt_key(&self.bytes, key), self.id, Wrapping::Ecb)
            }
            Suite::Authenticated => {
                secret.with_key(&wrap_key(&self.subkey, &key), self.id, Wrapping::AesKw)
            }
        }
    }

    /// Returns the clear form of a stored secret, or `None` if it fails authentication.
    pub fn reveal(&self, secret: Secret) -> Option<Secret> {
        let key = match Wrapping::try_from(secret.wrapping).ok()? {
            Wrapping::AesKw => unwrap_key(&self.subkey, &secret.key())?,
            _ if secret.key4 != 0 => return None,
            Wrapping::Ecb => decrypt_key(&self.bytes, secret.key()),
            Wrapping::Hkdf => derive_key(&self.bytes, &secret.key::<32>(), FOR_HADOOP_BLOCK),
        };
        Some(secret.with_key(&key, 0, Wrapping::default()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Secret").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keystream_is_that_of_aes_256_ctr() {
        // The test cases 13 and 14 of the GCM specification encrypt the counters 0, 1 and 2 with a key of zeros.
        let mut data = [0; 16];
        Secret::default().apply(32, &mut data);
        let expected = 0xcea7_403d_4d60_6b6e_074e_c5d3_baf3_9d18;
        assert_eq!(u128::from_be_bytes(data), expected);
    }

    #[test]
    fn any_part_of_moved_ciphertext_can_be_decrypted() {
        let secret = Secret::generate(|| 7);
        let mut data = *b"the right to be forgotten";
        secret.apply(5, &mut data);
        secret.moved(5, 1000).apply(1016, &mut data[16..]);
        assert!(data.ends_with(b"forgotten") && !data.starts_with(b"the"));
    }

    #[test]
    fn a_wrapped_secret_can_move() {
        let (key, secret) = (WrappingKey::new(5, [0; 32]), Secret::generate(|| 7));
        // The hash key of test case 13 of the GCM specification.
        assert_eq!(key.check(), 0xdc95_c078_a240_8989);
        for suite in [Suite::Legacy, Suite::Authenticated] {
            let wrapped = key.wrap(secret, suite).moved(9, 2);
            assert!(wrapped.key0 != 7 && wrapped.key3 != 7);
            assert_eq!(key.reveal(wrapped), Some(secret.moved(9, 2)));
        }
    }

    #[test]
    fn a_changed_wrapped_secret_is_refused() {
        let key = WrappingKey::new(5, [0; 32]);
        let wrapped = key.wrap(Secret::generate(|| 7), Suite::Authenticated);
        let changes: [fn(&mut Secret); _] = [
            |it| it.key0 ^= 1,
            |it| it.key3 ^= 1,
            |it| it.key4 ^= 1,
            |it| it.set_wrapping(Wrapping::Ecb),
            |it| it.set_wrapping(Wrapping::Hkdf),
        ];
        for change in changes {
            let mut changed = wrapped;
            change(&mut changed);
            assert_eq!(key.reveal(changed), None);
        }
        assert_eq!(WrappingKey::new(5, [1; 32]).reveal(wrapped), None);
    }

    /// The values are from Python's `hmac`.
    #[test]
    fn derived_keys_never_change() {
        let key = WrappingKey::of_customer(&[1; 32], &[2; 32], Suite::Authenticated).unwrap();
        assert_eq!(key.subkey[..4], [33, 63, 173, 141]);
        let mut salt = Secret::generate(|| 7);
        salt.set_wrapping(Wrapping::Hkdf);
        assert_eq!(key.reveal(salt).unwrap().key(), [118, 65, 229, 20]);
    }

    #[test]
    fn the_last_position_does_not_panic() {
        Secret::default().apply(u64::MAX, &mut [0; 64]);
    }

    #[test]
    fn only_the_old_key_opens_an_unchanged_successor() {
        let [old, new, other] = [1, 2, 3].map(|word| Secret::generate(|| word));
        let sealed = old.seal_successor(&new);
        assert_eq!(old.moved(7, 9).open_successor(&sealed), Some(new));
        assert_eq!(other.open_successor(&sealed), None);
        for at in 0..sealed.len() {
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert_eq!(old.open_successor(&changed), None);
            assert_eq!(old.open_successor(&sealed[..at]), None);
        }
    }

    #[test]
    fn debug_output_hides_the_key() {
        assert_eq!(format!("{:?}", Secret::generate(|| 7)), "Secret { .. }");
    }
}
