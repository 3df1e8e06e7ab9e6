//! The settings of a bucket.

use serde::Serialize;
use utoipa::ToSchema;

use crate::action::{DefaultRetention, LifecycleOptions, Schedule};

/// The settings of a bucket. A link has those of its source, without the mirrors.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BucketSettings {
    /// The `/volume/bucket` to which a link points.
    pub(crate) link: Option<String>,
    pub(crate) is_object_store: bool,
    /// Null for the default of the cluster.
    pub(crate) redundancy: Option<String>,
    /// Whether its storage type is SSD.
    pub(crate) is_ssd: bool,
    /// The bytes that await conversion, as far as the OM has found them.
    pub(crate) converting: Option<u64>,
    pub(crate) encryption_key: Option<String>,
    /// Whether each file has a secret that is dropped with the file.
    pub(crate) is_gdpr: bool,
    /// False while it is suspended, and null if it has never been enabled.
    pub(crate) versioning: Option<bool>,
    pub(crate) object_lock: bool,
    pub(crate) retention: Option<DefaultRetention>,
    /// Null if the visitor may not read the rules.
    pub(crate) lifecycle: Option<Vec<LifecycleRule>>,
    pub(crate) may_read_schedule: bool,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) incoming_mirror: Option<IncomingMirror>,
    /// Null for a link, or if the visitor may not list the snapshots.
    pub(crate) outgoing_mirrors: Option<Vec<OutgoingMirror>>,
}

/// A lifecycle rule. Only S3 sets the parts beside `options`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LifecycleRule {
    pub(crate) options: LifecycleOptions,
    pub(crate) enabled: bool,
    /// Each is `name=value`.
    pub(crate) tags: Vec<String>,
    pub(crate) larger_than: Option<u64>,
    pub(crate) smaller_than: Option<u64>,
    pub(crate) expire_at: Option<u64>,
    pub(crate) transition_at: Option<u64>,
    /// The number of versions that `transitionNoncurrent` spares.
    pub(crate) keep_unconverted: Option<u32>,
}

/// The mirror whose target the bucket is.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IncomingMirror {
    pub(crate) source: String,
    /// `COMPLETE`, `RECEIVING`, `ROLLING_BACK`, `FAILED_OVER` or `FROZEN`.
    pub(crate) phase: &'static str,
    /// The time of the source's state in the last complete round.
    pub(crate) as_of: Option<u64>,
    /// The files that this round has skipped.
    pub(crate) skipped: u64,
}

/// A mirror whose source the bucket is. The source has no record of the target.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OutgoingMirror {
    pub(crate) id: String,
    /// The time of the oldest snapshot that it holds.
    pub(crate) as_of: u64,
}
