//! The settings of buckets. A link stands for its source.

use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::settings::{
    BucketSetting, Encryption, GetBucketSettingRequest, Lifecycle, LifecycleRule,
    SetBucketSettingRequest, SettingKind, TypedSetting,
};

use super::{Objects, call};
use crate::{ClientError, Result};

/// An edit starts again only after another client has succeeded with its own.
const MAX_EDIT_ATTEMPTS: u32 = 100;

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

    /// Replaces a setting by the result of `edit`, where `None` stands for a setting that is not set. If another client
    /// changes it meanwhile, `edit` runs again.
    pub async fn edit_bucket_setting<T: TypedSetting, E: From<ClientError>>(
        &self,
        volume: &str,
        bucket: &str,
        edit: impl Fn(Option<T>) -> Result<Option<T>, E>,
    ) -> Result<(), E> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let old = self.bucket_setting::<T>(volume, bucket).await?;
            let expected: Option<BucketSetting> = old.clone().map(Into::into);
            let request = SetBucketSettingRequest {
                volume: volume.to_owned(),
                bucket: bucket.to_owned(),
                kind: T::KIND.into(),
                value: edit(old)?.map(Into::into),
                expected: Some(expected.unwrap_or_default()),
            };
            let Err(error) = self.send_setting(request).await else {
                return Ok(());
            };
            let is_conflict = error.om_status() == Some(Status::AtomicWriteConflict);
            if !is_conflict || attempts == MAX_EDIT_ATTEMPTS {
                return Err(error.into());
            }
        }
    }

    /// Adds a lifecycle rule, or replaces the one with its id. The other rules stay.
    pub async fn set_lifecycle_rule(
        &self,
        volume: &str,
        bucket: &str,
        rule: LifecycleRule,
    ) -> Result<()> {
        let edit = |old: Option<Lifecycle>| -> Result<Option<Lifecycle>> {
            let mut lifecycle = old.unwrap_or_default();
            lifecycle.rules.retain(|it| it.id != rule.id);
            lifecycle.rules.push(rule.clone());
            Ok(Some(lifecycle))
        };
        self.edit_bucket_setting(volume, bucket, edit).await
    }

    /// Deletes a lifecycle rule. Returns false, and changes nothing, if the bucket has none with this id.
    pub async fn delete_lifecycle_rule(
        &self,
        volume: &str,
        bucket: &str,
        id: &str,
    ) -> Result<bool> {
        // The error `None` stands for a missing rule.
        let edit = |old: Option<Lifecycle>| -> Result<Option<Lifecycle>, Option<ClientError>> {
            let mut lifecycle = old.unwrap_or_default();
            if !lifecycle.rules.iter().any(|it| it.id == id) {
                return Err(None);
            }
            lifecycle.rules.retain(|it| it.id != id);
            Ok((!lifecycle.rules.is_empty()).then_some(lifecycle))
        };
        match self.edit_bucket_setting(volume, bucket, edit).await {
            Ok(()) => Ok(true),
            Err(None) => Ok(false),
            Err(Some(error)) => Err(error),
        }
    }

    /// Encrypts new files with the named key. Keeps a block of SSE-C, which is part of the same setting.
    pub async fn set_encryption_key(&self, volume: &str, bucket: &str, key: &str) -> Result<()> {
        let edit = |old: Option<Encryption>| -> Result<Option<Encryption>> {
            Ok(Some(Encryption {
                blocks_customer_keys: old.and_then(|it| it.blocks_customer_keys),
                ..Encryption::named(key.to_owned())
            }))
        };
        self.edit_bucket_setting(volume, bucket, edit).await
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
            expected: None,
        };
        self.send_setting(request).await
    }

    async fn send_setting(&self, request: SetBucketSettingRequest) -> Result<()> {
        call!(self, SetBucketSetting, SetBucketSetting, request).map(drop)
    }
}
