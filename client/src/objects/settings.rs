//! The settings of buckets. A link stands for its source.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::settings::{
    BucketSetting, GetBucketSettingRequest, SetBucketSettingRequest, SettingKind, TypedSetting,
};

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
        let found = call!(self, GetBucketSetting, GetBucketSetting, request)?;
        Ok(found.value.as_ref().and_then(T::of).cloned())
    }

    /// Replaces a setting of a bucket.
    pub async fn set_bucket_setting<T: TypedSetting>(
        &self,
        volume: &str,
        bucket: &str,
        value: T,
    ) -> Result<()> {
        self.change_bucket_setting(volume, bucket, T::KIND, Some(value.into()))
            .await
    }

    /// Removes a setting of a bucket. It need not be set.
    pub async fn remove_bucket_setting<T: TypedSetting>(
        &self,
        volume: &str,
        bucket: &str,
    ) -> Result<()> {
        self.change_bucket_setting(volume, bucket, T::KIND, None)
            .await
    }

    /// Sets a setting of any kind, or without `value` removes it.
    pub async fn change_bucket_setting(
        &self,
        volume: &str,
        bucket: &str,
        kind: SettingKind,
        value: Option<BucketSetting>,
    ) -> Result<()> {
        let request = SetBucketSettingRequest {
            volume: volume.to_owned(),
            bucket: bucket.to_owned(),
            kind: kind.into(),
            value,
        };
        call!(self, SetBucketSetting, SetBucketSetting, request).map(drop)
    }
}
