//! The settings of buckets. A link stands for its source.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::settings::{GetBucketSettingRequest, SetBucketSettingRequest, TypedSetting};

use super::{Objects, call};
use crate::{ClientError, Result};

impl Objects {
    /// Returns a setting of a bucket, if it is set.
    pub async fn bucket_setting<T: TypedSetting>(
        &self,
        volume: &str,
        bucket: &str,
    ) -> Result<Option<T>> {
        let request = GetBucketSettingRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            kind: T::KIND.into(),
        };
        let found: Result<_> =
            async { call!(self, GetBucketSetting, GetBucketSetting, request) }.await;
        match found {
            // An older OM has no settings, but the bucket must exist.
            Err(error) if error.is_unknown_request() => {
                self.bucket_properties(volume, bucket).await.map(|_| None)
            }
            found => Ok(found?.value.as_ref().and_then(T::of).cloned()),
        }
    }

    /// Fails if the OM would ignore the settings of a new bucket.
    pub(super) async fn check_knows_settings(&self, volume: &str, bucket: &str) -> Result<()> {
        let request = GetBucketSettingRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            ..Default::default()
        };
        match self.call(Request::GetBucketSetting(request)).await {
            Err(error) if error.is_unknown_request() || error.om_status().is_none() => Err(error),
            _ => Ok(()),
        }
    }

    /// Replaces a setting of a bucket.
    pub async fn set_bucket_setting<T: TypedSetting>(
        &self,
        volume: &str,
        bucket: &str,
        value: T,
    ) -> Result<()> {
        self.change_setting(volume, bucket, Some(value)).await
    }

    /// Removes a setting of a bucket. It need not be set.
    pub async fn remove_bucket_setting<T: TypedSetting>(
        &self,
        volume: &str,
        bucket: &str,
    ) -> Result<()> {
        self.change_setting::<T>(volume, bucket, None).await
    }

    async fn change_setting<T: TypedSetting>(
        &self,
        volume: &str,
        bucket: &str,
        value: Option<T>,
    ) -> Result<()> {
        let request = SetBucketSettingRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            kind: T::KIND.into(),
            value: value.map(Into::into),
        };
        call!(self, SetBucketSetting, SetBucketSetting, request).map(drop)
    }
}
