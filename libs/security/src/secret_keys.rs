//! The keys that sign block tokens.
//!
//! SCM generates a key periodically and distributes all unexpired keys to OMs and datanodes. The newest key signs.
//! Older keys only verify, until they expire. Rotation and expiry are pure functions of the time passed in.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hmac::{Hmac, KeyInit, Mac};
use ozone_common::clock::implausible_ms;
use ozone_common::rng::Rng;
use parking_lot::RwLock;
use sha2::Sha256;
use uuid::Uuid;

const KEY_BYTES: usize = 32;

/// One HMAC-SHA256 key.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey {
    /// The id by which tokens refer to the key.
    pub id: Uuid,
    /// Creation time in ms since the epoch.
    pub created_ms: u64,
    /// Expiry time in ms since the epoch.
    pub expires_ms: u64,
    /// The secret.
    pub bytes: Vec<u8>,
}

impl fmt::Debug for SecretKey {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretKey")
            .field("id", &self.id)
            .field("created_ms", &self.created_ms)
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

impl SecretKey {
    /// Generates a key that expires `lifetime` after `now_ms`.
    pub fn generate(rng: &dyn Rng, now_ms: u64, lifetime: Duration) -> Self {
        let mut bytes = vec![0; KEY_BYTES];
        rng.fill(&mut bytes);
        Self {
            id: rng.uuid(),
            created_ms: now_ms,
            expires_ms: now_ms.saturating_add(millis(lifetime)),
            bytes,
        }
    }

    /// Whether the key has expired at `now_ms`.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.expires_ms
    }

    /// Returns the HMAC-SHA256 of `data`.
    pub fn sign(&self, data: &[u8]) -> Vec<u8> {
        self.mac(data).finalize().into_bytes().to_vec()
    }

    /// Checks in constant time that `mac` is the HMAC-SHA256 of `data`.
    pub fn verify(&self, data: &[u8], mac: &[u8]) -> bool {
        self.mac(data).verify_slice(mac).is_ok()
    }

    fn mac(&self, data: &[u8]) -> Hmac<Sha256> {
        // Pad or hash the key to one block (RFC 2104), so that the infallible constructor accepts any length.
        let mut block = [0; 64];
        let key = match self.bytes.len() <= block.len() {
            true => {
                block[..self.bytes.len()].copy_from_slice(&self.bytes);
                block
            }
            false => {
                let digest = <Sha256 as sha2::Digest>::digest(&self.bytes);
                block[..digest.len()].copy_from_slice(&digest);
                block
            }
        };
        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(data);
        mac
    }
}

/// The schedule of key rotation and expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RotationPolicy {
    /// Age at which the newest key is replaced (`hdds.secret.key.rotate.duration`).
    pub rotate_after: Duration,
    /// Age at which a key expires (`hdds.secret.key.expiry.duration`).
    pub expire_after: Duration,
}

impl Default for RotationPolicy {
    fn default() -> Self {
        let day = Duration::from_secs(86_400);
        Self {
            rotate_after: day,
            expire_after: 9 * day,
        }
    }
}

/// An immutable set of keys, some of which may have expired.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretKeys {
    by_id: BTreeMap<Uuid, SecretKey>,
}

impl SecretKeys {
    /// Collects keys into a set.
    pub fn new(keys: impl IntoIterator<Item = SecretKey>) -> Self {
        Self {
            by_id: keys.into_iter().map(|key| (key.id, key)).collect(),
        }
    }

    /// Returns the key with this id, even if it has expired.
    pub fn get(&self, id: Uuid) -> Option<&SecretKey> {
        self.by_id.get(&id)
    }

    /// Returns the signing key: the newest key that has not expired at `now_ms`.
    pub fn current(&self, now_ms: u64) -> Option<&SecretKey> {
        self.by_id
            .values()
            .filter(|key| !key.is_expired(now_ms))
            .max_by_key(|key| (key.created_ms, key.id))
    }

    /// Returns all keys, newest first.
    pub fn list(&self) -> Vec<&SecretKey> {
        let mut keys: Vec<_> = self.by_id.values().collect();
        keys.sort_by_key(|key| std::cmp::Reverse((key.created_ms, key.id)));
        keys
    }

    /// Whether a new key is needed at `now_ms`. A key from a clock that was far ahead is replaced too.
    pub fn is_rotation_due(&self, now_ms: u64, policy: &RotationPolicy) -> bool {
        self.current(now_ms).is_none_or(|key| {
            now_ms.abs_diff(issued_ms(key, policy)) >= millis(policy.rotate_after)
        })
    }

    /// Returns the creation time of a key that is issued at `now_ms`. SCM deletes the keys that have expired by that time.
    ///
    /// Suppose that SCM starts with a clock that is 40 days ahead. By `now_ms` it would delete the key with which the OMs
    /// still sign, and datanodes would refuse all tokens. The result therefore follows a jump only at the next rotation.
    pub fn next_created_ms(&self, now_ms: u64, policy: &RotationPolicy) -> u64 {
        self.list().first().map_or(now_ms, |newest| {
            let known_ms = millis(policy.rotate_after);
            let jump_ms = implausible_ms(issued_ms(newest, policy), now_ms, known_ms);
            (now_ms - jump_ms).min(newest.expires_ms.saturating_sub(1))
        })
    }

    /// Returns the set with `fresh` added and expired keys removed.
    pub fn rotated(&self, fresh: SecretKey, now_ms: u64) -> Self {
        let trusted = self.by_id.values().filter(|key| !key.is_expired(now_ms));
        Self::new(trusted.cloned().chain([fresh]))
    }
}

/// The current key set of this process, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct KeyStore {
    keys: Arc<RwLock<Arc<SecretKeys>>>,
}

impl KeyStore {
    /// Creates a store with an initial key set.
    pub fn new(keys: SecretKeys) -> Self {
        let store = Self::default();
        store.update(keys);
        store
    }

    /// Returns the current key set.
    pub fn keys(&self) -> Arc<SecretKeys> {
        self.keys.read().clone()
    }

    /// Replaces the key set, unless its newest key is older than the current one: an SCM that lags has sent it.
    pub fn update(&self, keys: SecretKeys) {
        let newest = |keys: &SecretKeys| keys.by_id.values().map(|key| key.created_ms).max();
        let mut current = self.keys.write();
        if newest(&keys) >= newest(&current) {
            *current = Arc::new(keys);
        }
    }
}

/// Returns the wall time at which `key` was issued. Its creation time can be earlier or later.
fn issued_ms(key: &SecretKey, policy: &RotationPolicy) -> u64 {
    key.expires_ms.saturating_sub(millis(policy.expire_after))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use ozone_common::rng::SeededRng;

    use super::*;

    const DAY: u64 = 86_400_000;

    fn key_created_at(now_ms: u64, rng: &SeededRng) -> SecretKey {
        SecretKey::generate(rng, now_ms, RotationPolicy::default().expire_after)
    }

    #[test]
    fn signatures_are_hmac_sha256() {
        // RFC 4231, test case 2.
        let key = SecretKey {
            id: Uuid::nil(),
            created_ms: 0,
            expires_ms: 1,
            bytes: b"Jefe".to_vec(),
        };
        let mac = key.sign(b"what do ya want for nothing?");
        assert_eq!(
            hex::encode(&mac),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
        assert!(key.verify(b"what do ya want for nothing?", &mac));
        assert!(!key.verify(b"what do ya want for something?", &mac));
        assert!(!key.verify(b"what do ya want for nothing?", &mac[..31]));
    }

    #[test]
    fn a_key_is_replaced_daily_and_trusted_for_nine_days() {
        let (rng, policy) = (SeededRng::new(1), RotationPolicy::default());
        let mut keys = SecretKeys::default();
        assert!(keys.is_rotation_due(0, &policy));
        let first = key_created_at(0, &rng);
        keys = keys.rotated(first.clone(), 0);
        assert!(!keys.is_rotation_due(DAY - 1, &policy));
        assert!(keys.is_rotation_due(DAY, &policy));
        for day in 1..=9 {
            let fresh = key_created_at(day * DAY, &rng);
            keys = keys.rotated(fresh.clone(), day * DAY);
            assert_eq!(keys.current(day * DAY), Some(&fresh));
            assert_eq!(keys.get(first.id).is_some(), day < 9, "day {day}");
        }
        assert_eq!(keys.list().len(), 9);
        assert!(keys.current(30 * DAY).is_none());
    }

    #[test]
    fn keys_from_an_scm_that_lags_do_not_replace_newer_ones() {
        let rng = SeededRng::new(1);
        let old = SecretKeys::new([key_created_at(0, &rng)]);
        let new = old.rotated(key_created_at(DAY, &rng), DAY);
        let store = KeyStore::new(old.clone());
        for keys in [new.clone(), old, SecretKeys::default()] {
            store.update(keys);
            assert_eq!(*store.keys(), new);
        }
    }

    #[test]
    fn the_secret_is_never_printed() {
        let key = key_created_at(0, &SeededRng::new(1));
        let text = format!("{key:?}");
        assert!(
            text.contains("SecretKey") && !text.contains("bytes"),
            "{text}"
        );
    }

    #[test]
    fn a_clock_that_is_ahead_neither_deletes_the_key_in_use_nor_stops_the_rotation() {
        let rng = SeededRng::new(1);
        let (policy, used) = (RotationPolicy::default(), key_created_at(0, &rng));
        let keys = SecretKeys::new([used.clone()]);
        let created_ms = keys.next_created_ms(40 * DAY, &policy);
        let fresh = SecretKey {
            created_ms,
            ..key_created_at(40 * DAY, &rng)
        };
        let keys = keys.rotated(fresh, created_ms);
        assert!(keys.get(used.id).is_some());
        assert!(!keys.is_rotation_due(40 * DAY, &policy) && keys.is_rotation_due(1, &policy));
        assert_eq!(keys.next_created_ms(41 * DAY, &policy), 41 * DAY);
    }
}
