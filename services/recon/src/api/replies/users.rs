//! The records of users.

use serde::Serialize;
use utoipa::ToSchema;

/// A user that has a record, a key or a certificate.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UserInfo {
    pub(crate) name: String,
    pub(crate) is_disabled: bool,
    pub(crate) is_administrator: bool,
    /// The path of the bucket that the user was added with.
    pub(crate) bucket: Option<String>,
    pub(crate) s3_keys: u32,
    pub(crate) console_keys: u32,
    pub(crate) certificates: u32,
    pub(crate) space_quota: Option<u64>,
    pub(crate) names_quota: Option<u64>,
    /// The use of the quota. Null without one, like `names`.
    pub(crate) space: Option<u64>,
    pub(crate) names: Option<u64>,
}

/// A page of users, sorted by name.
#[derive(Serialize, ToSchema)]
pub(crate) struct Users {
    pub(crate) users: Vec<UserInfo>,
    /// Null on the last page.
    pub(crate) next: Option<String>,
}
