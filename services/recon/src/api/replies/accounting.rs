//! The use of space.

use serde::Serialize;
use utoipa::ToSchema;

use crate::cluster::Storage;

/// The use of space: of the cluster, or of a path or a user.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Accounting {
    Cluster(ClusterSpace),
    Part(PartSpace),
}

/// The number of files, and their bytes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Content {
    pub(crate) files: i64,
    pub(crate) logical: i64,
    pub(crate) with_copies: i64,
}

/// The space of a path or a user.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartSpace {
    #[serde(flatten)]
    pub(crate) content: Content,
    /// Only for a volume or a bucket, without copies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) snapshots: Option<i64>,
    /// Like `snapshots`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) pending_deletion: Option<i64>,
}

impl From<Content> for PartSpace {
    fn from(content: Content) -> Self {
        Self {
            content,
            snapshots: None,
            pending_deletion: None,
        }
    }
}

/// The space of one disk.
#[derive(Serialize, ToSchema)]
pub(crate) struct DiskSpace {
    pub(crate) location: String,
    pub(crate) storage: Storage,
}

/// The space of one datanode.
#[derive(Serialize, ToSchema)]
pub(crate) struct DatanodeSpace {
    pub(crate) uuid: String,
    pub(crate) address: String,
    /// The bytes of its Raft logs, which belong to no disk.
    pub(crate) logs: u64,
    pub(crate) disks: Vec<DiskSpace>,
}

/// The shares of the used bytes, with copies.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsedSpace {
    pub(crate) files: u64,
    pub(crate) snapshots: u64,
    pub(crate) garbage: u64,
    pub(crate) pending_deletion: u64,
    pub(crate) metadata: u64,
    pub(crate) logs: u64,
}

/// The bytes on the datanodes that are not dead.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterSpace {
    pub(crate) content: Content,
    pub(crate) used: UsedSpace,
    pub(crate) used_total: u64,
    pub(crate) reserved: u64,
    pub(crate) free: u64,
    /// The content that still fits, at the default replication. Null while no OM leads.
    pub(crate) usable: Option<u64>,
    /// Used by other programs.
    pub(crate) other_files: u64,
    pub(crate) capacity: u64,
    pub(crate) datanodes: Vec<DatanodeSpace>,
}
