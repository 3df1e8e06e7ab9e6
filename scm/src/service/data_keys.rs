//! The keys with which OMs encrypt S3 secrets. OMs keep a copy, and return it to an SCM that has lost its state.

use ozone_proto::scm::DataKeyList;
use ozone_security::data_keys::KEY_LEN;

use crate::error::ScmError;
use crate::ops::{AddDataKeys, Command};
use crate::scm::Scm;

/// Stores the `offered` keys, and returns all. Generates the first one.
pub(super) async fn exchange(scm: &Scm, offered: DataKeyList) -> Result<DataKeyList, ScmError> {
    scm.log.require_leader()?;
    let known = scm.store.model().data_keys().to_vec();
    let mut keys: Vec<_> = offered.keys.iter().map(|key| key.to_vec()).collect();
    keys.retain(|key| !known.contains(key));
    let only_first = known.is_empty() && keys.is_empty();
    if only_first {
        let mut key = vec![0; KEY_LEN];
        scm.rng.fill(&mut key);
        keys.push(key);
    }
    if !keys.is_empty() {
        let add = AddDataKeys { keys, only_first };
        scm.log.propose(Command::AddDataKeys(add)).await?;
    }
    let all = scm.store.model().data_keys().to_vec();
    Ok(DataKeyList {
        keys: all.into_iter().map(Into::into).collect(),
    })
}
