//! Paths, volumes and buckets.

use serde::Serialize;
use utoipa::ToSchema;

use super::Empty;

/// An answer about a path. As in Apache Ozone, the HTTP status is 200 in each case.
#[derive(Serialize, ToSchema)]
#[serde(tag = "status", rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum OfPath<T> {
    Ok {
        path: String,
        #[serde(flatten)]
        #[schema(inline)]
        fields: T,
    },
    PathNotFound {
        path: String,
    },
    TypeNotApplicable {
        path: String,
    },
}

/// The attributes that volumes, buckets, directories and keys share.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InodeInfo {
    pub(crate) name: String,
    pub(crate) creation_time: u64,
    pub(crate) modification_time: u64,
    pub(crate) owner: String,
    pub(crate) acls: Vec<String>,
}

/// A volume.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolumeInfo {
    #[serde(flatten)]
    pub(crate) inode: InodeInfo,
    pub(crate) volume: String,
    pub(crate) admin: String,
    /// -1 without a limit.
    pub(crate) quota_in_bytes: i64,
    /// -1 without a limit.
    pub(crate) quota_in_namespace: i64,
    pub(crate) used_namespace: u64,
}

/// A bucket.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BucketInfo {
    #[serde(flatten)]
    pub(crate) inode: InodeInfo,
    pub(crate) volume_name: String,
    pub(crate) bucket_name: String,
    pub(crate) versioning: bool,
    pub(crate) storage_type: &'static str,
    pub(crate) bucket_layout: Option<&'static str>,
    /// -1 without a limit.
    pub(crate) quota_in_bytes: i64,
    /// -1 without a limit.
    pub(crate) quota_in_namespace: i64,
    pub(crate) used_bytes: u64,
    pub(crate) used_namespace: u64,
    /// Only for a link.
    pub(crate) source_volume: Option<String>,
    /// Only for a link.
    pub(crate) source_bucket: Option<String>,
}

/// A file or an object.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyInfo {
    #[serde(flatten)]
    pub(crate) inode: InodeInfo,
    pub(crate) data_size: u64,
}

/// The attributes of a path, by its type.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum ObjectInfo {
    Volume(VolumeInfo),
    Bucket(BucketInfo),
    Key(KeyInfo),
    Directory(InodeInfo),
    /// A common prefix of keys in an object store.
    Prefix {
        name: String,
    },
    Root(Empty),
}

/// As in Apache Ozone, a count that does not apply to the type is -1.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Counts {
    pub(crate) num_volume: i64,
    pub(crate) num_bucket: i64,
    pub(crate) num_dir: i64,
    pub(crate) num_key: i64,
}

/// The type, the counts and the attributes of a path.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    /// `ROOT`, `VOLUME`, `BUCKET`, `DIRECTORY` or `KEY`.
    #[serde(rename = "type")]
    pub(crate) kind: &'static str,
    pub(crate) count_stats: Counts,
    pub(crate) object_info: ObjectInfo,
}

/// The size of an entry.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChildUsage {
    pub(crate) path: String,
    pub(crate) size: i64,
    /// -1 without the parameter `replica`.
    pub(crate) size_with_replica: i64,
    pub(crate) is_key: bool,
}

/// The size of a path and of its entries.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PathUsage {
    pub(crate) size: i64,
    /// -1 without the parameter `replica`.
    pub(crate) size_with_replica: i64,
    pub(crate) sub_path_count: usize,
    pub(crate) sub_paths: Vec<ChildUsage>,
    /// -1 if the path cannot hold keys.
    pub(crate) size_direct_key: i64,
    /// False if the directory has more entries than one request reads. Not in Apache Ozone.
    pub(crate) complete: bool,
}

/// The space quota of a path, and its use with copies.
#[derive(Serialize, ToSchema)]
pub(crate) struct QuotaUsage {
    /// -1 without a limit.
    pub(crate) allowed: i64,
    pub(crate) used: i64,
}

/// The numbers of files by size.
#[derive(Serialize, ToSchema)]
pub(crate) struct Distribution {
    pub(crate) dist: Vec<i64>,
    /// False if the tree has more entries than one request reads. Not in Apache Ozone.
    pub(crate) complete: bool,
}

/// The number of files of a bucket in one size bin.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FileCount {
    pub(crate) volume: String,
    pub(crate) bucket: String,
    /// The end of the bin.
    pub(crate) file_size: u64,
    pub(crate) count: i64,
}

/// One page of volumes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volumes {
    /// Of this page.
    pub(crate) total_count: usize,
    pub(crate) volumes: Vec<VolumeInfo>,
}

/// One page of buckets.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Buckets {
    /// Of this page.
    pub(crate) total_count: usize,
    pub(crate) buckets: Vec<BucketInfo>,
}
