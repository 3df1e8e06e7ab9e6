//! Buckets.

use ozone_model::Redundancy;
use ozone_proto::namespace::AclEntry;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{
    BucketInfo, BucketLayoutProto, CreateBucketRequest, DeleteBucketRequest, InfoBucketRequest,
    ListBucketsRequest, StorageTypeProto,
};
use ozone_proto::settings::BucketSetting;

use super::{Objects, Page, call};
use crate::{ClientError, Result};

/// The longest chain of links that the OM follows.
const MAX_LINKS: usize = 40;

/// Options for a new bucket. The server chooses defaults for unset fields.
#[derive(Debug, Clone, Default)]
pub struct NewBucket {
    /// Filesystem or object-store layout.
    pub layout: Option<BucketLayoutProto>,
    /// Default replication of its keys.
    pub replication: Option<Redundancy>,
    /// Defaults to the caller.
    pub owner: Option<String>,
    /// The whole ACL besides the owner, instead of the default one.
    pub acls: Option<Vec<AclEntry>>,
    /// Whether the DEFAULT entries of the volume, if it has any, take the place of an empty `acls`.
    pub prefers_default_acl: bool,
    /// Its first settings, which are applied in this order.
    pub settings: Vec<BucketSetting>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Exact,
    MayLag,
}

impl Objects {
    /// Creates a bucket.
    pub async fn create_bucket(&self, volume: &str, bucket: &str, new: NewBucket) -> Result<()> {
        let owner = new
            .owner
            .unwrap_or_else(|| self.namespace.om().caller().user.clone());
        let info = BucketInfo {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            storage_type: StorageTypeProto::Disk.into(),
            bucket_layout: new.layout.map(Into::into),
            owner: Some(owner),
            settings: new.settings,
            exact_acl: new.acls.is_some().then_some(true),
            prefers_default_acl: new.prefers_default_acl.then_some(true),
            acls: new.acls.into_iter().flatten().map(Into::into).collect(),
            default_replication_config: new.replication.map(Into::into),
            ..Default::default()
        };
        self.create_bucket_with(info).await
    }

    /// Creates a bucket from a full description, including quotas.
    pub async fn create_bucket_with(&self, bucket_info: BucketInfo) -> Result<()> {
        let request = CreateBucketRequest { bucket_info };
        call!(self, CreateBucketRequest, CreateBucketResponse, request)?;
        Ok(())
    }

    /// Returns the metadata of a bucket. For the exact usage, every mount in the bucket first sends its buffered changes.
    pub async fn info_bucket(&self, volume: &str, bucket: &str) -> Result<BucketInfo> {
        self.read_bucket(volume, bucket, Usage::Exact).await
    }

    /// Like [`info_bucket`](Self::info_bucket), but the usage omits the changes that mounts have buffered.
    pub async fn bucket_properties(&self, volume: &str, bucket: &str) -> Result<BucketInfo> {
        self.read_bucket(volume, bucket, Usage::MayLag).await
    }

    async fn read_bucket(&self, volume: &str, bucket: &str, usage: Usage) -> Result<BucketInfo> {
        let request = InfoBucketRequest {
            usage_may_lag: Some(usage == Usage::MayLag),
            key_to_write: None,
            key_is_open: None,
            properties_only: None,
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
        };
        let response = call!(self, InfoBucketRequest, InfoBucketResponse, request)?;
        let missing = || ClientError::protocol("OM", "missing bucket info");
        response.bucket_info.ok_or_else(missing)
    }

    /// Follows bucket links, and returns the volume and the name of the bucket at their end.
    pub async fn resolve_bucket(&self, volume: &str, bucket: &str) -> Result<(String, String)> {
        // Fails for a loop.
        self.bucket_dir(volume, bucket).await?;
        let mut info = self.bucket_properties(volume, bucket).await?;
        for _ in 0..MAX_LINKS {
            let Some((volume, bucket)) = info.source_volume.take().zip(info.source_bucket.take())
            else {
                break;
            };
            info = self.bucket_properties(&volume, &bucket).await?;
        }
        Ok((info.volume_name, info.bucket_name))
    }

    /// Lists buckets, sorted by name.
    pub async fn list_buckets(&self, volume: &str, page: &Page) -> Result<Vec<BucketInfo>> {
        self.read_buckets(volume, page, Usage::Exact).await
    }

    /// Lists the [`bucket_properties`](Self::bucket_properties) of buckets, sorted by name.
    pub async fn list_bucket_properties(
        &self,
        volume: &str,
        page: &Page,
    ) -> Result<Vec<BucketInfo>> {
        self.read_buckets(volume, page, Usage::MayLag).await
    }

    async fn read_buckets(
        &self,
        volume: &str,
        page: &Page,
        usage: Usage,
    ) -> Result<Vec<BucketInfo>> {
        let request = ListBucketsRequest {
            usage_may_lag: Some(usage == Usage::MayLag),
            volume_name: volume.to_owned(),
            start_key: Some(page.start.clone()),
            prefix: Some(page.prefix.clone()),
            count: (page.limit > 0).then_some(page.limit as i32),
            has_snapshot: None,
        };
        Ok(call!(self, ListBucketsRequest, ListBucketsResponse, request)?.bucket_info)
    }

    /// Removes an empty bucket.
    pub async fn delete_bucket(&self, volume: &str, bucket: &str) -> Result<()> {
        let request = DeleteBucketRequest {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
        };
        call!(self, DeleteBucketRequest, DeleteBucketResponse, request).map(drop)
    }
}
