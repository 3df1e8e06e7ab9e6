//! Keys with S3 semantics. Keys have an ETag, metadata and tags, and are listed in byte order.
//! A small key is written or read with one call.

use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::{AclEntry, ObjectChecksum, PartRun, SourceMode};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    CopiedKey, DeleteKeyRequest, DeleteObjectsRequest, GetKeyInfoRequest, KeyArgs, KeyInfo,
    ListObjectsRequest, ListObjectsResponse, PutKeyRequest, PutKeyResponse, ReadKeyRequest,
};
use ozone_proto::settings::LockChange;
use ozone_proto::version;

use super::upload::Upload;
use super::{KeyName, Objects, call, call_until_resolved};
use crate::data::FileReader;
use crate::{ClientError, Result};

/// The metadata entry that holds a key's ETag.
pub(super) const ETAG: &str = "ETag";
/// `expectedDataGeneration` of a key that must not exist yet.
pub(super) const GENERATION_ABSENT: u64 = u64::MAX;

/// The S3 attributes of a key, and the preconditions for writing it.
#[derive(Debug, Clone, Default)]
pub struct S3Key {
    /// Digest of the content, without quotes. `None` if there is no content.
    pub etag: Option<String>,
    /// The checksum of the content. With `None`, a copy keeps that of its source.
    pub checksum: Option<ObjectChecksum>,
    /// The part sizes that the ETag and the checksum of a copy refer to.
    pub parts: Vec<PartRun>,
    /// Metadata as name-value pairs.
    pub metadata: Vec<(String, String)>,
    /// Tags as name-value pairs.
    pub tags: Vec<(String, String)>,
    /// The whole ACL besides the owner. With `None`, the key inherits one, or keeps that of the key that it replaces.
    pub acls: Option<Vec<AclEntry>>,
    /// The retention and the legal hold. Without a retention, the key gets its bucket's default.
    pub lock: Option<LockChange>,
    /// The [grants](ozone_model::native_acl::s3) of the bucket's owner.
    pub bucket_owner_grants: Option<u32>,
    /// Write only if the key does not exist.
    pub if_absent: bool,
    /// Write only if the key exists with this ETag. `*` matches any.
    pub if_match: Option<String>,
    /// Set if the content is that of a key with the same name. The OM then refuses to lose the writes of a mount.
    pub copy_of: Option<Box<CopiedKey>>,
    /// Set if the content is a copy. The key then admits no more users than that source, except by `acls`.
    pub source_mode: Option<SourceMode>,
}

/// Selects one page of an S3 listing.
#[derive(Debug, Clone, Default)]
pub struct ListRequest {
    /// Only keys with this prefix.
    pub prefix: String,
    /// Groups keys into common prefixes that end with this string. Empty for no grouping.
    pub delimiter: String,
    /// Only keys after this one.
    pub after: String,
    /// Maximum number of keys and common prefixes.
    pub limit: u32,
}

/// A page of a listing.
pub type ListedPage = ListObjectsResponse;

pub(super) fn pairs(pairs: &[(String, String)]) -> Vec<KeyValue> {
    let pair = |(key, value): &(String, String)| KeyValue {
        key: key.clone(),
        value: Some(value.clone()),
    };
    pairs.iter().map(pair).collect()
}

pub(super) fn request(volume: &str, bucket: &str, list: &ListRequest) -> ListObjectsRequest {
    ListObjectsRequest {
        volume_name: volume.to_owned(),
        bucket_name: bucket.to_owned(),
        prefix: Some(list.prefix.clone()),
        delimiter: Some(list.delimiter.clone()),
        after: Some(list.after.clone().into_bytes().into()),
        limit: Some(list.limit),
        ..Default::default()
    }
}

impl S3Key {
    /// Adds the attributes and preconditions to `args`.
    pub(super) fn apply_to(&self, args: KeyArgs) -> KeyArgs {
        let mut metadata = pairs(&self.metadata);
        metadata.extend(self.etag.iter().map(|etag| KeyValue {
            key: ETAG.to_owned(),
            value: Some(etag.clone()),
        }));
        KeyArgs {
            metadata,
            tags: pairs(&self.tags),
            lock: self.lock,
            checksum: self.checksum.clone().map(Box::new),
            parts: self.parts.clone(),
            acls: self
                .acls
                .iter()
                .flatten()
                .cloned()
                .map(Into::into)
                .collect(),
            bucket_owner_grants: self.bucket_owner_grants,
            exact_acl: self.acls.is_some().then_some(true),
            expected_data_generation: self.if_absent.then_some(GENERATION_ABSENT),
            expected_e_tag: self.if_match.clone(),
            copy_of: self.copy_of.clone(),
            source_mode: self.source_mode,
            ..args
        }
    }
}

impl Upload {
    /// Commits the key, replacing an existing one.
    pub async fn put(self, key: S3Key) -> Result<PutKeyResponse> {
        let (objects, written) = self.finish_in_group().await?;

        let request = PutKeyRequest {
            key_args: key.apply_to(written.args),
        };
        let put = call_until_resolved!(objects, PutKey, PutKey, request);
        drop((written.writer, written.load));
        put
    }
}

impl Objects {
    /// Returns a key's metadata without block locations.
    pub async fn head_object(&self, name: KeyName<'_>) -> Result<KeyInfo> {
        self.describe(name, None).await
    }

    /// Like [`Self::head_object`], but waits for no data that a mount has yet to send. The ETag may then be provisional.
    pub async fn stat_object(&self, name: KeyName<'_>) -> Result<KeyInfo> {
        self.describe(name, Some(true)).await
    }

    async fn describe(&self, name: KeyName<'_>, for_stat: Option<bool>) -> Result<KeyInfo> {
        let request = GetKeyInfoRequest {
            key_args: KeyArgs {
                head_op: Some(true),
                ..name.args()
            },
            for_stat,
            ..Default::default()
        };
        let response = call!(self, GetKeyInfoRequest, GetKeyInfoResponse, request)?;
        let missing = || ClientError::protocol("OM", "missing key info");
        response.key_info.ok_or_else(missing)
    }

    /// Returns a key's metadata and, unless it is a directory, a reader. Takes one OM call.
    pub async fn read_object(&self, name: KeyName<'_>) -> Result<(KeyInfo, Option<FileReader>)> {
        let request = ReadKeyRequest {
            key_args: name.args(),
        };
        let response = call!(self, ReadKey, ReadKey, request)?;
        let missing = || ClientError::protocol("OM", "missing key info");
        let info = response.key_info.ok_or_else(missing)?;
        let Some(map) = response.map else {
            return Ok((info, None));
        };
        let inode = info.inode.clone().ok_or_else(missing)?;
        // Later requests of the reader name only the inode.
        let of_version = version::split(name.key)
            .1
            .map(|_| self.for_s3_version(true));
        let reader =
            of_version
                .as_ref()
                .unwrap_or(self)
                .data
                .key_reader(inode, Some(map), &self.session)?;
        Ok((info, Some(reader)))
    }

    /// Removes a key as S3 does.
    pub async fn delete_object(&self, name: KeyName<'_>, if_match: Option<String>) -> Result<()> {
        self.delete_with_marker(name, if_match).await.map(drop)
    }

    /// Like [`delete_object`](Self::delete_object). Returns the version id of the delete marker that was added or removed.
    pub async fn delete_with_marker(
        &self,
        name: KeyName<'_>,
        if_match: Option<String>,
    ) -> Result<Option<String>> {
        let request = DeleteKeyRequest {
            key_args: KeyArgs {
                expected_e_tag: if_match,
                ..name.args()
            },
            holders: None,
            as_object: Some(true),
        };
        call_until_resolved!(self, DeleteKeyRequest, DeleteKeyResponse, request)
            .map(|reply| reply.delete_marker)
    }

    /// Removes up to 1,000 keys as S3 does, all or none. Skips missing keys. Returns for each key the result of
    /// [`delete_with_marker`](Self::delete_with_marker).
    pub async fn delete_objects(
        &self,
        volume: &str,
        bucket: &str,
        keys: Vec<String>,
    ) -> Result<Vec<Option<String>>> {
        let count = keys.len();
        let request = DeleteObjectsRequest {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            keys,
            holders: Vec::new(),
        };
        let reply = call_until_resolved!(self, DeleteObjects, DeleteObjects, request)?;
        let mut markers = reply.delete_markers.into_iter();
        Ok((0..count)
            .map(|_| markers.next().filter(|id| !id.is_empty()))
            .collect())
    }

    /// Lists one page of a bucket's keys in byte order.
    pub async fn list_objects(
        &self,
        volume: &str,
        bucket: &str,
        list: &ListRequest,
    ) -> Result<ListedPage> {
        let request = request(volume, bucket, list);
        call!(self, ListObjects, ListObjects, request)
    }
}
