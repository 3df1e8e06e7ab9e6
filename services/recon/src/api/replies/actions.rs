//! The results of changes.

use ozone_proto::om::S3Key;
use serde::Serialize;
use utoipa::ToSchema;

use super::Empty;
use super::restore::Restore;
use super::undelete::Undeleted;

/// The result of an action.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Outcome {
    Key(CreatedKey),
    Trashed(Trashed),
    Restore(Restore),
    Link(ShareLink),
    User(AddedUser),
    Undeleted(Undeleted),
    Done(Empty),
}

/// The result of `createKey`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CreatedKey {
    pub(crate) access_key: String,
    pub(crate) secret: Option<String>,
}

impl From<S3Key> for CreatedKey {
    fn from(key: S3Key) -> Self {
        Self {
            access_key: key.access_id,
            secret: key.secret,
        }
    }
}

/// The result of `addUser`. A key is null if the user was added before, and has one of that kind.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AddedUser {
    /// `/VOLUME/BUCKET`.
    pub(crate) bucket: String,
    pub(crate) s3_key: Option<CreatedKey>,
    pub(crate) console_key: Option<CreatedKey>,
    /// Whether the OM's host knows the name. Mounts need that.
    pub(crate) has_account: bool,
    /// Whether commands need a certificate. Only `ozone user add` issues it.
    pub(crate) needs_certificate: bool,
}

/// The result of `trash`.
#[derive(Serialize, ToSchema)]
pub(crate) struct Trashed {
    /// The new path, in the trash.
    pub(crate) path: String,
}

/// The result of `share`.
#[derive(Serialize, ToSchema)]
pub(crate) struct ShareLink {
    /// The parameter of `/share`.
    pub(crate) token: String,
    pub(crate) expires: u64,
    /// The public URL of the console, or empty.
    pub(crate) origin: String,
}
