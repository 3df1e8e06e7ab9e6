//! Encryption at rest: the choice of a key for new data, and the administration of named keys.

use ozone_proto::encryption::manage_keys_request::Change;
use ozone_proto::encryption::{CallerKeys, FileEncryption, KeyStatus, ManageKeysRequest};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use super::{Objects, call};
use crate::{ClientError, Result};

impl Objects {
    /// Returns an interface that writes and reads with `keys`.
    pub fn with_keys(&self, keys: CallerKeys) -> Self {
        self.claiming(|claims| claims.keys = Some(Box::new(keys)))
    }

    /// Returns an interface that encrypts new data like an existing file, if that is encrypted.
    pub fn encrypting_like(&self, file: Option<&FileEncryption>) -> Self {
        let Some(file) = file else {
            return self.clone();
        };
        self.claiming(|claims| {
            let keys = claims.keys.get_or_insert_default();
            (keys.kind, keys.key_name) = (Some(file.kind), file.key_name.clone());
        })
    }

    pub(super) fn requests_encryption(&self) -> bool {
        let keys = self.namespace.om().claims().keys.as_ref();
        keys.is_some_and(|keys| keys.kind.is_some())
    }

    /// Makes a change, if any, and lists the named keys. Only for administrators.
    pub async fn manage_keys(&self, change: Option<Change>) -> Result<Vec<KeyStatus>> {
        Ok(call!(self, ManageKeys, ManageKeys, ManageKeysRequest { change })?.keys)
    }
}
