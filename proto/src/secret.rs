//! The cipher of GDPR buckets: AES-256 in counter mode (docs/operations/security.md).
//!
//! The counter starts at zero, because each writer has its own random key and uses each position of its keystream once.
//! The ciphertext does not depend on the block, so a writer resends a chunk to another block unchanged.

use std::fmt;

use aes::Aes256;
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};

use crate::namespace::Secret;

impl Secret {
    /// Draws a new key from `random`, which must be cryptographically secure.
    pub fn generate(mut random: impl FnMut() -> u64) -> Self {
        Self {
            key0: random(),
            key1: random(),
            key2: random(),
            key3: random(),
            shift: 0,
        }
    }

    /// Returns the secret for the same ciphertext after it has moved from the offset `from` to the offset `to`.
    #[must_use]
    pub fn moved(self, from: u64, to: u64) -> Self {
        let shift = self.shift.wrapping_add(from).wrapping_sub(to);
        Self { shift, ..self }
    }

    /// Encrypts or decrypts `data`, which starts at `offset` of its block.
    pub fn apply(&self, offset: u64, data: &mut [u8]) {
        let words = [self.key0, self.key1, self.key2, self.key3].map(u64::to_be_bytes);
        let key: [u8; 32] = std::array::from_fn(|index| words[index / 8][index % 8]);
        let mut cipher = Ctr128BE::<Aes256>::new(&key.into(), &[0; 16].into());
        // A 128-bit counter cannot run out, so neither call panics.
        cipher.seek(offset.wrapping_add(self.shift));
        cipher.apply_keystream(data);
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
    fn the_last_position_does_not_panic() {
        Secret::default().apply(u64::MAX, &mut [0; 64]);
    }

    #[test]
    fn debug_output_hides_the_key() {
        assert_eq!(format!("{:?}", Secret::generate(|| 7)), "Secret { .. }");
    }
}
