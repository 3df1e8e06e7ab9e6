//! Backups and certificates.

use serde::Serialize;
use utoipa::ToSchema;

/// One backup of metadata.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Backup {
    pub(crate) id: String,
    pub(crate) created_ms: u64,
    /// `SCHEDULED`, `MANUAL`, `COMPACTION` or `CHANGE`.
    pub(crate) reason: &'static str,
    /// After a restore.
    pub(crate) bytes: u64,
    /// The part that no earlier backup had stored.
    pub(crate) added_bytes: u64,
    /// Empty if no damage is known.
    pub(crate) damage: String,
}

/// Whether a server has a recent backup.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum BackupState {
    Unknown,
    Off,
    Failing,
    Overdue,
    Pending,
    Current,
}

/// The backups of one OM or SCM.
#[derive(Serialize, ToSchema)]
pub(crate) struct ServerBackups {
    pub(crate) server: String,
    pub(crate) state: BackupState,
    pub(crate) location: String,
    pub(crate) encrypted: bool,
    /// Why the last attempt has failed, or empty.
    pub(crate) failure: String,
    /// The newest first.
    pub(crate) backups: Vec<Backup>,
}

/// A certificate of the cluster's CA.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Certificate {
    pub(crate) serial: String,
    pub(crate) role: String,
    /// A user, the UUID of a server, or the subtree of a mount.
    pub(crate) id: String,
    pub(crate) host: String,
    pub(crate) expires_ms: u64,
    /// As in `ozone admin cert list`.
    pub(crate) status: String,
}

/// One page of the certificates, sorted by their expiry.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Certificates {
    /// Of all pages.
    pub(crate) total_count: usize,
    /// Set while the root rotates.
    pub(crate) rotation_started_ms: Option<u64>,
    pub(crate) certificates: Vec<Certificate>,
}
