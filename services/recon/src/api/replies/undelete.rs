//! The deleted and replaced files that a bucket keeps.

use serde::Serialize;
use utoipa::ToSchema;

/// The files that are kept in and below a directory.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeletedEntries {
    /// The directories first, each once. Then the files by name, and the newest of each name first.
    pub(crate) entries: Vec<Deleted>,
    /// False if there are more. `ozone undelete --list` shows all.
    pub(crate) is_complete: bool,
}

/// A kept file, or a directory that is deleted or has kept files below it.
#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Deleted {
    pub(crate) name: String,
    /// Null for a directory.
    pub(crate) id: Option<String>,
    pub(crate) is_replaced: bool,
    /// For a directory, of all files below it.
    pub(crate) size: u64,
    /// For a directory, of the latest deletion.
    pub(crate) time: i64,
    pub(crate) user: String,
}

/// The result of `undelete` and `purgeDeleted`.
#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Undeleted {
    /// The names that were restored or purged.
    pub(crate) changed: u64,
    pub(crate) skipped: usize,
    /// The path of the first skipped name, and the reason.
    pub(crate) first_skipped: Option<String>,
    /// The names of earlier deletions, which were left.
    pub(crate) older: usize,
}
