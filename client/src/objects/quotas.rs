//! Quotas, usage, and the other properties of volumes and buckets.

use ozone_proto::namespace::{
    GetUsageRequest, GetUsageResponse, ListOwnerUsageRequest, ListOwnerUsageResponse,
    RepairQuotaRequest, SetDirectoryQuotaRequest,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{BucketArgs, SetBucketPropertyRequest, SetVolumePropertyRequest};

use super::{KeyName, Objects, call};
use crate::{ClientError, Result};

/// A change of two limits: `None` keeps one, and -1 clears it.
#[derive(Debug, Clone, Copy, Default)]
pub struct QuotaChange {
    /// Bytes, including all copies.
    pub space: Option<i64>,
    /// Buckets of a volume, or files and directories.
    pub names: Option<i64>,
}

impl Objects {
    /// Changes a volume. Returns false if it was as requested already.
    pub async fn set_volume_property(&self, request: SetVolumePropertyRequest) -> Result<bool> {
        Ok(call!(
            self,
            SetVolumePropertyRequest,
            SetVolumePropertyResponse,
            request
        )?
        .response())
    }

    /// Changes a bucket. Returns false if it had the requested owner already.
    pub async fn set_bucket_property(&self, bucket_args: BucketArgs) -> Result<bool> {
        let request = SetBucketPropertyRequest {
            bucket_args: Some(bucket_args),
        };
        Ok(call!(
            self,
            SetBucketPropertyRequest,
            SetBucketPropertyResponse,
            request
        )?
        .response())
    }

    /// Changes the quota of a directory. With an empty key it is that of the bucket, and with an empty bucket that of the
    /// volume.
    pub async fn set_quota(&self, name: KeyName<'_>, change: QuotaChange) -> Result<()> {
        let KeyName {
            volume,
            bucket,
            key,
        } = name;
        let [quota_in_bytes, quota_in_namespace] =
            [change.space, change.names].map(|it| it.map(i64::cast_unsigned));
        if bucket.is_empty() {
            let request = SetVolumePropertyRequest {
                volume_name: volume.to_owned(),
                owner_name: None,
                quota_in_bytes,
                quota_in_namespace,
            };
            return self.set_volume_property(request).await.map(drop);
        }
        if key.is_empty() {
            let args = BucketArgs {
                volume_name: volume.to_owned(),
                bucket_name: bucket.to_owned(),
                quota_in_bytes,
                quota_in_namespace,
                ..Default::default()
            };
            return self.set_bucket_property(args).await.map(drop);
        }
        let request = SetDirectoryQuotaRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            max_space: change.space,
            max_names: change.names,
        };
        call!(self, SetDirectoryQuota, SetDirectoryQuota, request).map(drop)
    }

    /// Returns the usage and the quota of a directory, or of the bucket for an empty key. The cost does not depend on the
    /// content.
    pub async fn usage(&self, name: KeyName<'_>) -> Result<GetUsageResponse> {
        let request = GetUsageRequest {
            root: None,
            scope_of: None,
            volume: name.volume.to_owned(),
            bucket: name.bucket.to_owned(),
            key: name.key.to_owned(),
        };
        call!(self, GetUsage, GetUsage, request)
    }

    /// Returns the usage in a bucket for each pair of user and group, or for the pairs of one `user`. The cost depends only
    /// on their number.
    pub async fn owner_usage(
        &self,
        volume: &str,
        bucket: &str,
        user: Option<&str>,
    ) -> Result<ListOwnerUsageResponse> {
        let mut owners = Vec::new();
        loop {
            let request = ListOwnerUsageRequest {
                volume: volume.to_owned(),
                bucket: bucket.to_owned(),
                user: user.map(str::to_owned),
                after: owners.last().cloned(),
            };
            let mut page = call!(self, ListOwnerUsage, ListOwnerUsage, request)?;
            owners.append(&mut page.owners);
            if !page.more {
                return Ok(ListOwnerUsageResponse { owners, ..page });
            }
        }
    }

    /// Starts a recount of a bucket. [`usage`](Self::usage) reports its end.
    pub async fn repair_quota(&self, volume: &str, bucket: &str) -> Result<()> {
        let request = RepairQuotaRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
        };
        call!(self, RepairQuota, RepairQuota, request).map(drop)
    }
}
