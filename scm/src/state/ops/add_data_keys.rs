//! Adds keys with which OMs encrypt S3 secrets. None is ever removed, because backups need it.

use ozone_security::data_keys::KEY_LEN;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{DataKeysRow, ROW_VERSION};

const MAX_KEYS: usize = 64;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddDataKeys {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub(crate) keys: Vec<Vec<u8>>,
    /// The command has no effect if there is a key already.
    #[prost(bool, tag = "2")]
    pub(crate) only_first: bool,
}

impl Op for AddDataKeys {
    fn name(&self) -> &'static str {
        "AddDataKeys"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let fits = view.model.data_keys().len() + self.keys.len() <= MAX_KEYS;
        match fits && self.keys.iter().all(|key| key.len() == KEY_LEN) {
            true => Ok(()),
            false => Err(Refusal::Malformed(
                "too many data keys, or one of a wrong length",
            )),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let known = view.model.data_keys();
        if known.is_empty() || !self.only_first {
            let new = self.keys.iter().filter(|key| !known.contains(key));
            out.push(Change::DataKeys(DataKeysRow {
                version: ROW_VERSION,
                keys: known.iter().chain(new).cloned().collect(),
            }));
        }
        Ok(Outcome::Done)
    }
}
