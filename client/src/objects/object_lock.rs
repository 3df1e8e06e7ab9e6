//! The retention and the legal hold of a key.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{KeyArgs, SetObjectLockRequest};
use ozone_proto::settings::LockChange;

use super::{KeyName, Objects, call_until_resolved};
use crate::{ClientError, Result};

impl Objects {
    /// Changes the lock of a key or a version. Fails with `PERMISSION_DENIED` if that would weaken its retention.
    pub async fn set_object_lock(&self, name: KeyName<'_>, change: LockChange) -> Result<()> {
        let request = SetObjectLockRequest {
            key_args: KeyArgs {
                lock: Some(change),
                ..name.args()
            },
        };
        call_until_resolved!(self, SetObjectLock, SetObjectLock, request).map(drop)
    }

    /// Returns an interface whose requests override governance retention, if `bypasses` and the caller has that right.
    pub fn bypassing_governance(&self, bypasses: bool) -> Self {
        self.claiming(|claims| claims.bypass_governance = bypasses)
    }
}
