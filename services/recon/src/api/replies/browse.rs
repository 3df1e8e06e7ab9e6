//! Listings, sizes and snapshot diffs.

use serde::Serialize;
use utoipa::ToSchema;

/// One page of the entries of a path.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Listing {
    pub(crate) entries: Vec<Entry>,
    /// The parameter `after` for the next page.
    pub(crate) next: Option<String>,
    /// Those of the bucket, the oldest first.
    pub(crate) snapshots: Vec<Snapshot>,
    /// Absent above buckets.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) is_object_store: Option<bool>,
    /// Whether versioning is enabled or suspended.
    pub(crate) has_versions: bool,
}

/// One page of the history of a directory.
#[derive(Serialize, ToSchema)]
pub(crate) struct Versions {
    /// Also those in which all keys are deleted.
    pub(crate) directories: Vec<String>,
    /// By name, and the newest first.
    pub(crate) versions: Vec<Version>,
    /// The parameter `after` for the next page.
    pub(crate) next: Option<String>,
}

/// A version of a key, or a delete marker.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Version {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) is_latest: bool,
    pub(crate) is_delete_marker: bool,
    pub(crate) size: u64,
    pub(crate) owner: String,
    pub(crate) modified: u64,
}

/// A volume, a bucket, a directory or a file.
#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) is_directory: bool,
    /// The actions on it that the OM would refuse, such as `DeleteObject`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) denied: Vec<String>,
    /// Only for a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) size: Option<u64>,
    /// Absent for a directory in a bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) owner: Option<String>,
    /// Absent for a directory in a bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) modified: Option<u64>,
}

/// A snapshot of a bucket.
#[derive(Serialize, ToSchema)]
pub(crate) struct Snapshot {
    pub(crate) name: String,
    pub(crate) created: u64,
}

/// An entry, with the size of all below it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tile {
    pub(crate) name: String,
    pub(crate) is_directory: bool,
    pub(crate) size: i64,
}

/// The largest entries of a directory.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sizes {
    /// Includes the entries without a tile, but no directory that the visitor may not list.
    pub(crate) size: i64,
    pub(crate) with_copies: i64,
    pub(crate) files: i64,
    pub(crate) tiles: Vec<Tile>,
    /// False if the tree has more entries than one request reads. Tiles and sums may then lack some.
    pub(crate) complete: bool,
}

/// The first page of a snapshot diff.
#[derive(Serialize, ToSchema)]
pub(crate) struct Diff {
    pub(crate) changes: Vec<Change>,
    pub(crate) more: bool,
}

/// One difference between two snapshots.
#[derive(Serialize, ToSchema)]
pub(crate) struct Change {
    /// `CREATE`, `MODIFY`, `DELETE` or `RENAME`.
    pub(crate) kind: &'static str,
    pub(crate) path: String,
    /// The new path after a rename.
    pub(crate) target: Option<String>,
}
