//! Adds a new signing key for block tokens and removes expired keys.

use ozone_security::secret_keys::SecretKey;
use uuid::Uuid;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::uuid_from;

/// A compare-and-swap: `previous` must be the id of the newest key, or empty if there is none. If two successive
/// leaders both rotate, only one succeeds.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RotateSecretKey {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) created_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) expires_ms: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) previous: Vec<u8>,
}

impl Op for RotateSecretKey {
    fn name(&self) -> &'static str {
        "RotateSecretKey"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        if uuid_from::<Uuid>(&self.id).is_none() || self.key.is_empty() {
            return Err(Refusal::Malformed("a key needs an id and a secret"));
        }
        let newest = view.model.keys().last().map(|key| key.id);
        match newest == uuid_from(&self.previous) {
            true => Ok(()),
            false => {
                let newest = newest.map(|id| id.to_string()).unwrap_or_default();
                Err(Refusal::bad_state("signing key", newest, "newer"))
            }
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let keys = view.model.keys().iter();
        let expired = keys.filter(|key| key.is_expired(self.created_ms));
        out.extend(expired.map(|key| Change::SigningKeyRemoved(key.id)));
        if let Some(id) = uuid_from(&self.id) {
            // The new key must sort last, even if the clock went backwards.
            let newest = view.model.keys().last().map_or(0, |key| key.created_ms + 1);
            out.push(Change::SigningKey(SecretKey {
                id,
                created_ms: self.created_ms.max(newest),
                expires_ms: self.expires_ms,
                bytes: self.key.clone(),
            }));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Fixture;
    use super::*;
    use crate::state::rows::uuid_bytes;

    fn rotate(id: u128, at_ms: u64, previous: Option<u128>) -> RotateSecretKey {
        RotateSecretKey {
            id: uuid_bytes(Uuid::from_u128(id)),
            created_ms: at_ms,
            expires_ms: at_ms + 100,
            key: vec![7; 32],
            previous: previous
                .map(|id| uuid_bytes(Uuid::from_u128(id)))
                .unwrap_or_default(),
        }
    }

    #[test]
    fn the_new_key_is_last_and_expired_ones_are_gone() {
        let mut fixture = Fixture::default();
        fixture.run(&rotate(1, 10, None)).unwrap();
        fixture.run(&rotate(2, 60, Some(1))).unwrap();
        let first = fixture.model.keys_version();
        fixture.run(&rotate(3, 120, Some(2))).unwrap();
        let ids: Vec<_> = fixture
            .model
            .keys()
            .iter()
            .map(|k| k.id.as_u128())
            .collect();
        assert_eq!(ids, [2, 3]);
        assert_ne!(fixture.model.keys_version(), first);
    }

    #[test]
    fn only_one_concurrent_rotation_succeeds() {
        let mut fixture = Fixture::default();
        fixture.run(&rotate(1, 10, None)).unwrap();
        fixture.run(&rotate(2, 20, Some(1))).unwrap();
        let late = fixture.run(&rotate(3, 21, Some(1)));
        assert!(matches!(late, Err(Refusal::BadState { .. })));
    }

    #[test]
    fn a_clock_that_went_back_cannot_hide_the_new_key() {
        let mut fixture = Fixture::default();
        fixture.run(&rotate(1, 1_000, None)).unwrap();
        fixture.run(&rotate(2, 10, Some(1))).unwrap();
        assert_eq!(fixture.model.keys().last().unwrap().id.as_u128(), 2);
    }
}
