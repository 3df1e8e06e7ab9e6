//! The lifecycle rules of a bucket. A change of one rule keeps the others as S3 has stored them.

use ozone_client::Objects;
use ozone_proto::settings::{self, Due, Lifecycle, LifecycleFilter};

use super::names;
use crate::action::LifecycleOptions;
use crate::api::replies::bucket::LifecycleRule;
use crate::api::{ApiError, Result};

pub(super) fn describe(lifecycle: Lifecycle) -> Vec<LifecycleRule> {
    lifecycle.rules.into_iter().map(describe_rule).collect()
}

fn describe_rule(rule: settings::LifecycleRule) -> LifecycleRule {
    let days = |due: Option<Due>| due.filter(|it| it.date_ms.is_none()).map(|it| it.days);
    let spared = |due: Option<Due>| due.map(|it| it.spared_versions).filter(|count| *count > 0);
    let filter = rule.filter.unwrap_or_default();
    let tags = filter.tags.iter();
    LifecycleRule {
        enabled: rule.enabled,
        tags: tags
            .map(|it| format!("{}={}", it.key, it.value()))
            .collect(),
        larger_than: filter.larger_than,
        smaller_than: filter.smaller_than,
        expire_at: rule.expiration.and_then(|it| it.date_ms),
        transition_at: rule.transition.and_then(|it| it.date_ms),
        keep_unconverted: spared(rule.noncurrent_transition),
        options: LifecycleOptions {
            id: rule.id,
            prefix: filter.prefix,
            expire: days(rule.expiration),
            transition: days(rule.transition),
            expire_noncurrent: days(rule.noncurrent_expiration),
            keep_noncurrent: spared(rule.noncurrent_expiration),
            transition_noncurrent: days(rule.noncurrent_transition),
            keep_redundancy: [rule.transition, rule.noncurrent_transition]
                .into_iter()
                .flatten()
                .map(|it| it.keeps_redundancy)
                .min()
                == Some(true),
            expire_markers: rule.expires_lone_markers == Some(true),
            abort_uploads: rule.upload_days,
        },
    }
}

fn parse_rule(options: LifecycleOptions) -> Result<settings::LifecycleRule> {
    if options.keep_noncurrent.is_some() && options.expire_noncurrent.is_none() {
        return Err(ApiError::invalid(
            "a number of versions to keep needs an age at which the others are deleted",
        ));
    }
    if options.expire_markers && options.expire.is_some() {
        return Err(ApiError::invalid(
            "one rule cannot delete both files and delete markers: make two rules",
        ));
    }
    let after = |days: u32| Due {
        days,
        ..Due::default()
    };
    let transition = |days| Due {
        keeps_redundancy: options.keep_redundancy,
        ..after(days)
    };
    let spared_versions = options.keep_noncurrent.unwrap_or(0);
    Ok(settings::LifecycleRule {
        id: options.id,
        enabled: true,
        filter: Some(LifecycleFilter {
            prefix: options.prefix,
            ..LifecycleFilter::default()
        }),
        expiration: options.expire.map(after),
        transition: options.transition.map(transition),
        noncurrent_expiration: options.expire_noncurrent.map(|days| Due {
            spared_versions,
            ..after(days)
        }),
        noncurrent_transition: options.transition_noncurrent.map(transition),
        expires_lone_markers: options.expire_markers.then_some(true),
        upload_days: options.abort_uploads,
    })
}

pub(super) async fn set(objects: &Objects, path: &str, options: LifecycleOptions) -> Result<()> {
    let rule = parse_rule(options)?;
    let (volume, bucket) = names(path)?;
    Ok(objects.set_lifecycle_rule(volume, bucket, rule).await?)
}

pub(super) async fn delete(objects: &Objects, path: &str, id: &str) -> Result<()> {
    let (volume, bucket) = names(path)?;
    match objects.delete_lifecycle_rule(volume, bucket, id).await? {
        true => Ok(()),
        false => Err(ApiError::not_found(&format!("the rule {id}"))),
    }
}
