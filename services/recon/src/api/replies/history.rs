//! The history of a path.

use serde::Serialize;
use utoipa::ToSchema;

/// The changes of a path that the visitor may list.
#[derive(Serialize, ToSchema)]
pub(crate) struct PathHistory {
    /// The newest first.
    pub(crate) changes: Vec<PathChange>,
    /// Whether older changes are left out.
    pub(crate) more: bool,
}

/// One entry of a bucket's journal.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PathChange {
    /// In ms since the epoch.
    pub(crate) time: i64,
    pub(crate) user: String,
    /// The client's IP address. Empty for the cluster's own work.
    pub(crate) host: String,
    /// Such as `mount`, `s3` or `hadoop`.
    pub(crate) interface: String,
    /// As `ozone history` names it, such as `delete`.
    pub(crate) operation: &'static str,
    /// `file`, `directory`, `symlink` or `special`.
    pub(crate) kind: &'static str,
    /// The path in the bucket at that time.
    pub(crate) key: String,
    /// The path after a rename.
    pub(crate) new_key: Option<String>,
}
