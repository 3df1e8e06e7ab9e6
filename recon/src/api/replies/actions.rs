//! The results of changes.

use serde::Serialize;
use utoipa::ToSchema;

use super::Empty;
use super::restore::Restore;

/// The result of an action.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Outcome {
    Key(CreatedKey),
    Trashed(Trashed),
    Restore(Restore),
    Done(Empty),
}

/// The result of `createKey`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CreatedKey {
    pub(crate) access_key: String,
    pub(crate) secret: Option<String>,
}

/// The result of `trash`.
#[derive(Serialize, ToSchema)]
pub(crate) struct Trashed {
    /// The new path, in the trash.
    pub(crate) path: String,
}
