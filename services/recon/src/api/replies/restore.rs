//! Restores from snapshots.

use serde::Serialize;
use utoipa::ToSchema;

/// The first changes that a restore would make.
#[derive(Serialize, ToSchema)]
pub(crate) struct RestorePreview {
    pub(crate) changes: Vec<PlannedChange>,
    /// Whether it may make further ones.
    pub(crate) more: bool,
}

/// One change of a restore.
#[derive(Serialize, ToSchema)]
pub(crate) struct PlannedChange {
    /// `CREATE`, `REMOVE`, `MODIFY`, `MOVE` or `SKIP`.
    pub(crate) kind: &'static str,
    pub(crate) path: String,
    /// The current path of an entry that moves.
    pub(crate) from: String,
}

/// The current or last restore of a bucket.
#[derive(Serialize, ToSchema)]
pub(crate) struct RestoreStatus {
    pub(crate) job: Option<Restore>,
}

/// A job of the OM, and the result of `startRestore`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Restore {
    pub(crate) id: String,
    /// `RUNNING`, `DONE`, `FAILED` or `CANCELLED`.
    pub(crate) state: &'static str,
    pub(crate) snapshot: String,
    /// The snapshot that has the state before the restore.
    pub(crate) undo_snapshot: String,
    /// The number of entries so far.
    pub(crate) changed: u64,
    pub(crate) error: String,
}
