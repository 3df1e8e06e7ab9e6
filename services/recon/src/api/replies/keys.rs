//! Open keys and pending deletions.

use serde::Serialize;
use utoipa::ToSchema;

/// The replication of a key.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReplicationInfo {
    pub(crate) replication_type: &'static str,
    pub(crate) replication_factor: String,
}

/// A key that is open, or an inode that waits to be purged.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PendingKey {
    /// The key of its row in the OM's table.
    pub(crate) key: String,
    pub(crate) path: String,
    pub(crate) in_state_since: i64,
    pub(crate) size: i64,
    pub(crate) replicated_size: i64,
    pub(crate) replication_info: ReplicationInfo,
}

/// The fields of each page of pending keys. The sizes are those of the page.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyPage {
    /// Always `OK`.
    pub(crate) status: &'static str,
    /// The parameter `prevKey` for the next page.
    pub(crate) last_key: String,
    pub(crate) replicated_data_size: i64,
    pub(crate) unreplicated_data_size: i64,
}

/// One page of the open keys, by bucket layout.
#[derive(Serialize, ToSchema)]
pub(crate) struct OpenKeys {
    #[serde(flatten)]
    pub(crate) page: KeyPage,
    pub(crate) fso: Vec<PendingKey>,
    #[serde(rename = "nonFSO")]
    pub(crate) non_fso: Vec<PendingKey>,
}

/// One page of the keys that wait to be purged.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeletedKeys {
    #[serde(flatten)]
    pub(crate) page: KeyPage,
    pub(crate) deleted_key_info: Vec<DeletedKey>,
}

/// The versions of a deleted key. There is always one.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeletedKey {
    pub(crate) om_key_info_list: [PendingKey; 1],
}

/// One page of the directories that wait to be purged.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeletedDirectories {
    #[serde(flatten)]
    pub(crate) page: KeyPage,
    pub(crate) deleted_dir_info: Vec<PendingKey>,
}

/// Bytes with and without copies.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TotalSizes {
    pub(crate) total_replicated_data_size: i64,
    pub(crate) total_unreplicated_data_size: i64,
}

/// The totals of the open keys.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OpenSummary {
    pub(crate) total_open_keys: i64,
    #[serde(flatten)]
    pub(crate) sizes: TotalSizes,
}

/// The totals of the incomplete multipart uploads.
#[derive(Serialize, ToSchema)]
pub(crate) struct UploadsSummary {
    #[serde(rename = "totalOpenMPUKeys")]
    pub(crate) total_open_mpu_keys: i64,
    #[serde(flatten)]
    pub(crate) sizes: TotalSizes,
}

/// The totals of the keys that wait to be purged.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeletedSummary {
    pub(crate) total_deleted_keys: i64,
    #[serde(flatten)]
    pub(crate) sizes: TotalSizes,
}

/// The number of directories that wait to be purged.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeletedDirectoriesSummary {
    pub(crate) total_deleted_directories: i64,
}
