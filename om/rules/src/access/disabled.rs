//! The users that an administrator has disabled (docs/design/security.md).

use ozone_model::native_acl::MISSING_RIGHT;
use ozone_om_schema::UserKey;
use ozone_proto::om::Status;

use crate::error::{OmError, Result};
use crate::store::rows::Rows;
use crate::tables;

pub fn is_disabled(rows: &impl Rows, user: &str) -> Result<bool> {
    let row = tables::USER.get(rows, &UserKey::new(user))?;
    Ok(row.is_some_and(|row| row.disabled_ms != 0))
}

/// Refuses a disabled user. A mount reports the refusal as `EACCES`.
pub fn check(rows: &impl Rows, user: &str) -> Result<()> {
    if !is_disabled(rows, user)? {
        return Ok(());
    }
    let message = format!(
        "user '{user}' is disabled, and has no{MISSING_RIGHT}the cluster: an administrator can run `ozone user enable`"
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}
