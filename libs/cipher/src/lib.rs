//! The modes of AES-256, and HKDF, without generics.
//!
//! The libraries are generic, so they are compiled with the settings of the calling crate. They run at a sixth of their
//! speed unless they are fully inlined. This crate is small enough for those settings in every profile.

use aes::Aes256;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes_kw::KwAes256;
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};
use hkdf::Hkdf;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use sha2::Sha256;

/// A key of AES-256.
pub type Key = [u8; 32];

/// A key with its integrity check, encrypted.
pub type WrappedKey = [u8; 40];

/// The stored length of a full window: its ciphertext, and then its tag.
pub const WINDOW_BYTES: usize = 4096;
/// The length of a tag of AES-GCM.
pub const TAG_BYTES: usize = 16;

/// Encrypts consecutive windows with AES-GCM (NIST SP 800-38D). Each must end with room for its tag, and only the last
/// may be short. A window's number, from `first` on, is its nonce: the caller must use it only once with `key`.
pub fn encrypt_windows(key: &Key, first: u64, data: &mut [u8]) {
    let outcome = gcm(key).and_then(|key| {
        for (window, number) in data.chunks_mut(WINDOW_BYTES).zip(first..) {
            let (content, room) = window.split_last_chunk_mut::<TAG_BYTES>()?;
            let tag = key.seal_in_place_separate_tag(nonce(number), Aad::empty(), content);
            room.copy_from_slice(tag.ok()?.as_ref());
        }
        Some(())
    });
    assert!(outcome.is_some(), "a window has no room for its tag");
}

/// Reverses [`encrypt_windows`], moves the content to the start of `data`, and returns its length. Returns `None` if a
/// tag does not match.
pub fn decrypt_windows(key: &Key, first: u64, data: &mut [u8]) -> Option<usize> {
    let (key, mut length) = (gcm(key)?, 0);
    for (start, number) in (0..data.len()).step_by(WINDOW_BYTES).zip(first..) {
        let end = data.len().min(start + WINDOW_BYTES);
        let content = key.open_within(
            nonce(number),
            Aad::empty(),
            &mut data[length..end],
            start - length..,
        );
        length += content.ok()?.len();
    }
    Some(length)
}

fn gcm(key: &Key) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key)
        .ok()
        .map(LessSafeKey::new)
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Derives a key for one `purpose` with HKDF-SHA-256 (RFC 5869).
pub fn derive_key(key: &[u8], salt: &[u8], purpose: &[u8]) -> Key {
    let mut derived = Key::default();
    let outcome = Hkdf::<Sha256>::new(Some(salt), key).expand(purpose, &mut derived);
    assert!(outcome.is_ok(), "HKDF yields up to 255 digests");
    derived
}

/// Encrypts `key` with AES-KW (RFC 3394).
pub fn wrap_key(wrapping_key: &Key, key: &Key) -> WrappedKey {
    let mut wrapped = [0; _];
    let outcome = KwAes256::new(wrapping_key.into()).wrap_key(key, &mut wrapped);
    assert!(outcome.is_ok(), "AES-KW adds eight bytes");
    wrapped
}

/// Reverses [`wrap_key`]. Returns `None` if the integrity check fails.
pub fn unwrap_key(wrapping_key: &Key, wrapped: &WrappedKey) -> Option<Key> {
    let mut key = Key::default();
    KwAes256::new(wrapping_key.into())
        .unwrap_key(wrapped, &mut key)
        .ok()?;
    Some(key)
}

/// Encrypts or decrypts `data` in counter mode (NIST SP 800-38A), from the byte `position` of a keystream whose counter
/// starts at zero.
pub fn apply_keystream(key: &Key, position: u64, data: &mut [u8]) {
    let mut cipher = Ctr128BE::<Aes256>::new(key.into(), &[0; 16].into());
    // A 128-bit counter cannot run out, so neither call panics.
    cipher.seek(position);
    cipher.apply_keystream(data);
}

/// Encrypts `key` as two independent blocks, as release 0.4.0 does.
pub fn encrypt_key(wrapping_key: &Key, mut key: Key) -> Key {
    let cipher = Aes256::new(wrapping_key.into());
    for block in key.as_chunks_mut::<16>().0 {
        cipher.encrypt_block(block.into());
    }
    key
}

/// Reverses [`encrypt_key`].
pub fn decrypt_key(wrapping_key: &Key, mut key: Key) -> Key {
    let cipher = Aes256::new(wrapping_key.into());
    for block in key.as_chunks_mut::<16>().0 {
        cipher.decrypt_block(block.into());
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex<const N: usize>(text: &str) -> [u8; N] {
        std::array::from_fn(|at| u8::from_str_radix(&text[2 * at..][..2], 16).unwrap())
    }

    #[test]
    fn the_first_window_is_test_case_14_of_the_gcm_specification() {
        let mut window = [0; 32];
        encrypt_windows(&[0; 32], 0, &mut window);
        assert_eq!(
            window,
            hex("cea7403d4d606b6e074ec5d3baf39d18d0d1c8a799996bf0265b98b5d48ab919")
        );
    }

    #[test]
    fn keys_are_wrapped_as_in_section_4_6_of_rfc_3394() {
        let wrapping_key = std::array::from_fn(|at| at as u8);
        let key = hex("00112233445566778899aabbccddeeff000102030405060708090a0b0c0d0e0f");
        let wrapped =
            hex("28c9f404c4b810f4cbccb35cfb87f8263f5786e2d80ed326cbc7f0e71a99f43bfb988b9b7a02dd21");
        assert_eq!(wrap_key(&wrapping_key, &key), wrapped);
        assert_eq!(unwrap_key(&wrapping_key, &wrapped), Some(key));
    }

    #[test]
    fn keys_are_derived_as_in_test_case_1_of_rfc_5869() {
        let (salt, purpose) = (Vec::from_iter(0..=0x0c), Vec::from_iter(0xf0..=0xf9));
        let expected = hex("3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf");
        assert_eq!(derive_key(&[0x0b; 22], &salt, &purpose), expected);
    }
}
