//! AES-256, without generics.
//!
//! The libraries are generic, so they are compiled with the settings of the calling crate. They run at a sixth of their
//! speed unless they are fully inlined. This crate is small enough for those settings in every profile.

use aes::Aes256;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};

/// A key of AES-256.
pub type Key = [u8; 32];

/// Encrypts or decrypts `data` in counter mode (NIST SP 800-38A), from the byte `position` of a keystream whose counter
/// starts at zero.
pub fn apply_keystream(key: &Key, position: u64, data: &mut [u8]) {
    let mut cipher = Ctr128BE::<Aes256>::new(key.into(), &[0; 16].into());
    // A 128-bit counter cannot run out, so neither call panics.
    cipher.seek(position);
    cipher.apply_keystream(data);
}

/// Encrypts `key` as two independent blocks.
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
