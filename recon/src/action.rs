//! The changes that the API performs, and that findings propose.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of a request to `/api/v1/actions`. A `path` is `/volume/bucket/key`, or a start of that.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(tag = "action", rename_all = "camelCase", deny_unknown_fields)]
pub enum Action {
    /// Creates a volume, a bucket or a directory.
    Create {
        path: String,
    },
    /// `to` is a key in the same bucket.
    Rename {
        path: String,
        to: String,
    },
    Trash {
        path: String,
    },
    /// Removes a file, or something empty, for good.
    Delete {
        path: String,
    },
    /// Begins the OM's restore of a file, a directory or a bucket. Only the bucket's owner and administrators may.
    StartRestore {
        path: String,
        snapshot: String,
    },
    /// Moves an entry of the trash to the key `to`.
    RestoreFromTrash {
        path: String,
        to: String,
    },
    /// Copies one file out of a snapshot.
    Restore {
        path: String,
        snapshot: String,
        #[serde(default)]
        replace: bool,
    },
    RestoreVersion {
        path: String,
        version: String,
    },
    CreateSnapshot {
        path: String,
        name: String,
    },
    DeleteSnapshot {
        path: String,
        name: String,
    },
    /// An absent limit stays, and -1 clears one.
    SetQuota {
        path: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        space: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        names: Option<i64>,
    },
    /// An empty document removes the policy.
    SetPolicy {
        path: String,
        document: String,
    },
    CreateKey {
        user: String,
    },
    DeleteKey {
        user: String,
        key: String,
    },
    Decommission {
        datanode: String,
    },
    /// Without `hours` it has no end.
    Maintain {
        datanode: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        hours: Option<f64>,
    },
    Recommission {
        datanode: String,
    },
    LeaveSafeMode {},
    StartReplication {},
    StopBalancer {},
}
