//! The keys with which OMs encrypt S3 secrets. OMs keep a copy, and return it to an SCM that has lost its state.

use ozone_proto::scm::DataKeyList;
use ozone_security::data_keys::KEY_LEN;

use super::SecurityService;
use crate::error::ScmError;
use crate::state::ops::{AddDataKeys, Command};

impl SecurityService {
    /// Stores the `offered` keys, and returns all. Generates the first one.
    pub(super) async fn exchange(&self, offered: DataKeyList) -> Result<DataKeyList, ScmError> {
        self.log.require_leader()?;
        let known = self.store.model().data_keys().to_vec();
        let mut keys: Vec<_> = offered.keys.iter().map(|key| key.to_vec()).collect();
        keys.retain(|key| !known.contains(key));
        let only_first = known.is_empty() && keys.is_empty();
        if only_first {
            let mut key = vec![0; KEY_LEN];
            self.rng.fill(&mut key);
            keys.push(key);
        }
        if !keys.is_empty() {
            let add = AddDataKeys { keys, only_first };
            self.log.propose(Command::AddDataKeys(add)).await?;
        }
        let all = self.store.model().data_keys().to_vec();
        Ok(DataKeyList {
            keys: all.into_iter().map(Into::into).collect(),
        })
    }
}
