//! Shows and changes the settings of a bucket. The OM checks the values, and the rights of the visitor.

mod lifecycle;
mod mirrors;

use std::time::Duration;

use ozone_client::objects::{BucketName, KeyName, NewBucket};
use ozone_client::{ClientError, Objects};
use ozone_common::units::{format_duration, parse_duration_with_unit};
use ozone_model::Redundancy;
use ozone_proto::bucket::gdpr_flag;
use ozone_proto::om::{BucketArgs, BucketLayoutProto, StorageTypeProto};
use ozone_proto::settings::{
    self, BucketSetting, Encryption, Lifecycle, ObjectLock, RetentionMode, SnapshotSchedule,
    TypedSetting, Versioning,
};

use super::browse::is_denial;
use super::replies::bucket::BucketSettings;
use super::{ApiError, Call, Result, key_name};
use crate::action::{Action, BucketOptions, DefaultRetention, Schedule};

/// Refuses the path of a directory, because the setting would apply to more than that.
fn names(path: &str) -> Result<(&str, &str)> {
    match key_name(path) {
        KeyName {
            volume,
            bucket,
            key: "",
        } if !bucket.is_empty() => Ok((volume, bucket)),
        _ => Err(ApiError::invalid(format!(
            "{path:?} is not a bucket: give /VOLUME/BUCKET"
        ))),
    }
}

fn unless_denied<T>(reply: std::result::Result<T, ClientError>) -> Result<Option<T>> {
    match reply {
        Err(refusal) if is_denial(&refusal) => Ok(None),
        reply => Ok(Some(reply?)),
    }
}

pub(super) async fn show(call: Call) -> Result<BucketSettings> {
    let (volume, bucket) = names(call.text("path"))?;
    let client = call.client().await?;
    let objects = client.objects();
    let info = objects.bucket_properties(volume, bucket).await?;
    let rules = unless_denied(objects.bucket_setting::<Lifecycle>(volume, bucket).await)?;
    let schedule = objects.bucket_setting::<SnapshotSchedule>(volume, bucket);
    let schedule = unless_denied(schedule.await)?;
    let is_link = info.source_bucket.is_some();
    let snapshots = match is_link {
        true => None,
        false => unless_denied(mirrors::snapshots(objects, BucketName { volume, bucket }).await)?,
    };
    let (lock, mirror) = (ObjectLock::find(&info.settings), info.mirror.as_deref());
    let redundancy = info.default_replication_config.as_ref();
    let conversion = info.conversion.as_deref();
    let retention = lock.and_then(|it| it.default_retention);
    Ok(BucketSettings {
        link: is_link.then(|| format!("/{}/{}", info.source_volume(), info.source_bucket())),
        is_object_store: info.bucket_layout() == BucketLayoutProto::ObjectStore,
        redundancy: redundancy.map(|it| Redundancy::of_default(it).name()),
        is_ssd: info.storage_type() == StorageTypeProto::Ssd,
        converting: conversion.map(|it| it.pending.iter().map(|part| part.bytes).sum()),
        encryption_key: Encryption::find(&info.settings).map(|it| it.key_name.clone()),
        is_gdpr: info.metadata.contains(&gdpr_flag()),
        versioning: Versioning::find(&info.settings).map(|it| it.enabled),
        object_lock: lock.is_some(),
        retention: retention.map(|it| DefaultRetention {
            is_compliance: it.mode() == RetentionMode::Compliance,
            days: it.days,
            years: it.years,
        }),
        lifecycle: rules.map(|it| lifecycle::describe(it.unwrap_or_default())),
        may_read_schedule: schedule.is_some(),
        schedule: schedule.flatten().map(describe_schedule),
        incoming_mirror: mirror.map(mirrors::incoming),
        outgoing_mirrors: snapshots.map(|it| mirrors::outgoing(&it, mirror)),
    })
}

/// Performs an action on the settings of a bucket.
pub(super) async fn change(objects: &Objects, action: Action) -> Result<()> {
    match action {
        Action::CreateBucket { path, options } => {
            let ((volume, bucket), new) = (names(&path)?, new_bucket(options)?);
            objects.create_bucket(volume, bucket, new).await?;
        }
        Action::SetRedundancy { path, redundancy } => {
            let (volume, bucket) = names(&path)?;
            let args = BucketArgs {
                volume_name: volume.to_owned(),
                bucket_name: bucket.to_owned(),
                default_replication_config: Some(parse_redundancy(&redundancy)?.into()),
                ..Default::default()
            };
            objects.set_bucket_property(args).await?;
        }
        Action::SetEncryption { path, key } => {
            let (volume, bucket) = names(&path)?;
            objects.set_encryption_key(volume, bucket, &key).await?;
        }
        Action::SetVersioning { path, enabled } => {
            store(objects, &path, Some(Versioning { enabled })).await?;
        }
        Action::SetObjectLock { path, retention } => {
            let default_retention = retention.map(|it| settings::DefaultRetention {
                mode: i32::from(match it.is_compliance {
                    true => RetentionMode::Compliance,
                    false => RetentionMode::Governance,
                }),
                days: it.days,
                years: it.years,
            });
            store(objects, &path, Some(ObjectLock { default_retention })).await?;
        }
        Action::SetLifecycleRule { path, rule } => lifecycle::set(objects, &path, rule).await?,
        Action::DeleteLifecycleRule { path, id } => lifecycle::delete(objects, &path, &id).await?,
        Action::SetSchedule { path, schedule } => {
            let schedule = schedule.map(parse_schedule).transpose()?;
            store(objects, &path, schedule).await?;
        }
        Action::SetPolicy { path, document } => {
            let (volume, bucket) = names(&path)?;
            objects.set_bucket_policy(volume, bucket, &document).await?;
        }
        other => debug_assert!(false, "{other:?} changes no setting of a bucket"),
    }
    Ok(())
}

/// Replaces a setting, or without `value` removes it.
async fn store<T: TypedSetting>(objects: &Objects, path: &str, value: Option<T>) -> Result<()> {
    let (volume, bucket) = names(path)?;
    let value: Option<BucketSetting> = value.map(Into::into);
    Ok(objects
        .change_bucket_setting(volume, bucket, T::KIND, value)
        .await?)
}

fn parse_redundancy(name: &str) -> Result<Redundancy> {
    name.parse::<Redundancy>().map_err(ApiError::invalid)
}

fn new_bucket(options: BucketOptions) -> Result<NewBucket> {
    let mut first = Vec::<BucketSetting>::new();
    if let Some(key) = options.encryption_key {
        first.push(Encryption::named(key).into());
    }
    if options.versioning {
        first.push(Versioning { enabled: true }.into());
    }
    if options.object_lock {
        first.push(ObjectLock::default().into());
    }
    let redundancy = options.redundancy.as_deref().map(parse_redundancy);
    Ok(NewBucket {
        layout: options.is_object_store.map(|is_flat| match is_flat {
            true => BucketLayoutProto::ObjectStore,
            false => BucketLayoutProto::FileSystemOptimized,
        }),
        replication: redundancy.transpose()?,
        settings: first,
        ..NewBucket::default()
    })
}

fn describe_schedule(schedule: SnapshotSchedule) -> Schedule {
    let text = |ms: u64| (ms > 0).then(|| format_duration(Duration::from_millis(ms)));
    Schedule {
        every: text(schedule.interval_ms),
        keep: schedule.keep,
        hourly: schedule.hourly,
        daily: schedule.daily,
        weekly: schedule.weekly,
        hold: text(schedule.hold_ms),
    }
}

fn parse_schedule(schedule: Schedule) -> Result<SnapshotSchedule> {
    let millis = |text: Option<String>| -> Result<u64> {
        let parsed = text.as_deref().map(parse_duration_with_unit).transpose();
        let length = parsed.map_err(ApiError::invalid)?.unwrap_or_default();
        u64::try_from(length.as_millis()).map_err(ApiError::invalid)
    };
    Ok(SnapshotSchedule {
        interval_ms: millis(schedule.every)?,
        keep: schedule.keep,
        hourly: schedule.hourly,
        daily: schedule.daily,
        weekly: schedule.weekly,
        hold_ms: millis(schedule.hold)?,
    })
}
