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
    /// Restores a kept file, or the latest deletion in a directory. `id` is from `/browse/deleted`, and `to` a key in the same bucket.
    Undelete {
        path: String,
        id: Option<String>,
        #[serde(default)]
        to: String,
    },
    /// Removes the kept files at or below a path for good, or the one with this `id`.
    PurgeDeleted {
        path: String,
        id: Option<String>,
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
    CreateBucket {
        path: String,
        options: BucketOptions,
    },
    /// `ONE`, `THREE`, or a scheme such as `rs-6-3-1024k`. The OM converts the bucket's files.
    SetRedundancy {
        path: String,
        redundancy: String,
    },
    /// Names the key for the new files of a bucket. An empty name stands for the default key.
    SetEncryption {
        path: String,
        key: String,
    },
    SetVersioning {
        path: String,
        enabled: bool,
    },
    /// Enables object lock for good, and sets or removes the default retention.
    SetObjectLock {
        path: String,
        retention: Option<DefaultRetention>,
    },
    /// Adds a rule, or replaces the one with its id.
    SetLifecycleRule {
        path: String,
        rule: LifecycleOptions,
    },
    DeleteLifecycleRule {
        path: String,
        id: String,
    },
    /// Replaces or removes the snapshot schedule.
    SetSchedule {
        path: String,
        schedule: Option<Schedule>,
    },
    /// Makes a link that downloads a file without a sign-in, for at most a week.
    Share {
        path: String,
        #[serde(default)]
        snapshot: String,
        seconds: u64,
    },
    CreateKey {
        user: String,
    },
    DeleteKey {
        user: String,
        key: String,
    },
    /// Gives a user a private bucket, by default with the user's name, and keys for S3 and the console.
    AddUser {
        user: String,
        bucket: Option<String>,
    },
    /// An absent field stays. `space` and `names` are the quota, and -1 clears a limit.
    SetUser {
        user: String,
        disabled: Option<bool>,
        space: Option<i64>,
        names: Option<i64>,
    },
    /// Without a `value`, the key returns to its default. Fails unless `revision` is still that of `/settings`.
    ChangeSetting {
        revision: u64,
        key: String,
        value: Option<String>,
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
    /// Mutes the notices of a rule of the doctor, for the whole cluster.
    Mute {
        rule: String,
    },
    Unmute {
        rule: String,
    },
    LeaveSafeMode {},
    StartReplication {},
    StopBalancer {},
}

/// The first settings of a bucket. The OM chooses the absent ones.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketOptions {
    /// False for a bucket with directories.
    pub is_object_store: Option<bool>,
    /// As in `setRedundancy`.
    pub redundancy: Option<String>,
    /// As in `setEncryption`.
    pub encryption_key: Option<String>,
    /// Needs an object store.
    #[serde(default)]
    pub versioning: bool,
    /// An object store gets versioning too.
    #[serde(default)]
    pub object_lock: bool,
}

/// The retention of new files. Exactly one of `days` and `years` is above 0.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DefaultRetention {
    /// False for governance, which owners and administrators can end early.
    pub is_compliance: bool,
    pub days: u32,
    pub years: u32,
}

/// The options of `ozone sh bucket lifecycle set`. Ages are in days.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LifecycleOptions {
    pub id: String,
    pub prefix: Option<String>,
    pub expire: Option<u32>,
    pub transition: Option<u32>,
    pub expire_noncurrent: Option<u32>,
    pub keep_noncurrent: Option<u32>,
    pub transition_noncurrent: Option<u32>,
    /// The transitions only move the data from SSD to DISK.
    #[serde(default)]
    pub keep_redundancy: bool,
    #[serde(default)]
    pub expire_markers: bool,
    pub abort_uploads: Option<u32>,
}

/// The options of `ozone sh snapshot schedule set`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// A duration, such as `15m`.
    pub every: Option<String>,
    pub keep: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    /// A duration, such as `7d`.
    pub hold: Option<String>,
}
