//! The lifecycle rules of a bucket. The OM checks their values.

use http::StatusCode;
use ozone_client::wire::hdds::KeyValue;
use ozone_client::wire::settings::lifecycle_filter::Form;
use ozone_client::wire::settings::{self, Due, Lifecycle, LifecycleFilter};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::error::custom;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::{millis_of, timestamp};

/// Extension: the target of a transition that keeps the redundancy.
const DISK: &str = "DISK";

type MinimumSize = TransitionDefaultMinimumObjectSize;

impl Gateway {
    pub(crate) async fn lifecycle_put(
        &self,
        request: S3Request<PutBucketLifecycleConfigurationInput>,
    ) -> HandlerResult<PutBucketLifecycleConfigurationOutput> {
        let input = &request.input;
        let rules = input
            .lifecycle_configuration
            .iter()
            .flat_map(|it| &it.rules);
        let lifecycle = Lifecycle {
            rules: rules.map(parse_rule).collect::<S3Result<_>>()?,
            minimum_varies_by_class: match input
                .transition_default_minimum_object_size
                .as_ref()
                .map(MinimumSize::as_str)
            {
                None | Some(MinimumSize::ALL_STORAGE_CLASSES_128K) => false,
                Some(MinimumSize::VARIES_BY_STORAGE_CLASS) => true,
                Some(other) => {
                    return Err(s3_error!(
                        InvalidRequest,
                        "unknown default minimum object size {other:?}"
                    ));
                }
            },
        };
        let output = PutBucketLifecycleConfigurationOutput {
            transition_default_minimum_object_size: Some(minimum_size(&lifecycle)),
        };
        self.set_setting(&request, &input.bucket, lifecycle).await?;
        Ok(S3Response::new(output))
    }

    pub(crate) async fn lifecycle_get(
        &self,
        request: S3Request<GetBucketLifecycleConfigurationInput>,
    ) -> HandlerResult<GetBucketLifecycleConfigurationOutput> {
        let Some(lifecycle) = self
            .setting::<Lifecycle>(&request, &request.input.bucket)
            .await?
        else {
            let message = "The lifecycle configuration does not exist".to_owned();
            return Err(custom(
                "NoSuchLifecycleConfiguration",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        Ok(S3Response::new(GetBucketLifecycleConfigurationOutput {
            transition_default_minimum_object_size: Some(minimum_size(&lifecycle)),
            rules: Some(lifecycle.rules.into_iter().map(show_rule).collect()),
        }))
    }

    pub(crate) async fn lifecycle_delete(
        &self,
        request: S3Request<DeleteBucketLifecycleInput>,
    ) -> HandlerResult<DeleteBucketLifecycleOutput> {
        self.remove_setting::<Lifecycle>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(DeleteBucketLifecycleOutput::default()))
    }
}

fn minimum_size(lifecycle: &Lifecycle) -> MinimumSize {
    MinimumSize::from_static(match lifecycle.minimum_varies_by_class {
        true => MinimumSize::VARIES_BY_STORAGE_CLASS,
        false => MinimumSize::ALL_STORAGE_CLASSES_128K,
    })
}

fn parse_rule(rule: &LifecycleRule) -> S3Result<settings::LifecycleRule> {
    let mut parsed = settings::LifecycleRule {
        id: rule.id.clone().unwrap_or_default(),
        enabled: match rule.status.as_str() {
            ExpirationStatus::ENABLED => true,
            ExpirationStatus::DISABLED => false,
            _ => {
                return Err(s3_error!(
                    MalformedXML,
                    "Status must be Enabled or Disabled"
                ));
            }
        },
        filter: Some(parse_filter(rule)?),
        ..Default::default()
    };
    if let Some(it) = &rule.expiration {
        parsed.expires_lone_markers = it.expired_object_delete_marker;
        if it.days.is_some() || it.date.is_some() || it.expired_object_delete_marker.is_none() {
            if parsed.expires_lone_markers() {
                return Err(s3_error!(
                    MalformedXML,
                    "ExpiredObjectDeleteMarker cannot stand beside Days or Date"
                ));
            }
            parsed.expiration = Some(parse_due(it.days, it.date.as_ref(), None)?);
        }
    }
    if let Some(it) = &rule.noncurrent_version_expiration {
        parsed.noncurrent_expiration = Some(parse_due(
            it.noncurrent_days,
            None,
            it.newer_noncurrent_versions,
        )?);
    }
    for it in rule.transitions.iter().flatten() {
        parsed.transition = Some(Due {
            keeps_redundancy: is_to_disk(it.storage_class.as_ref(), parsed.transition)?,
            ..parse_due(it.days, it.date.as_ref(), None)?
        });
    }
    for it in rule.noncurrent_version_transitions.iter().flatten() {
        parsed.noncurrent_transition = Some(Due {
            keeps_redundancy: is_to_disk(it.storage_class.as_ref(), parsed.noncurrent_transition)?,
            ..parse_due(it.noncurrent_days, None, it.newer_noncurrent_versions)?
        });
    }
    if let Some(it) = &rule.abort_incomplete_multipart_upload {
        parsed.upload_days = Some(parse_due(it.days_after_initiation, None, None)?.days);
    }
    Ok(parsed)
}

fn is_to_disk(class: Option<&TransitionStorageClass>, earlier: Option<Due>) -> S3Result<bool> {
    match class.filter(|_| earlier.is_none()).map(|it| it.as_str()) {
        Some(TransitionStorageClass::STANDARD_IA) => Ok(false),
        Some(DISK) => Ok(true),
        _ => Err(s3_error!(
            InvalidStorageClass,
            "use a single transition, to STANDARD_IA, which is erasure coding, or to DISK, which only leaves the SSDs"
        )),
    }
}

fn parse_due(days: Option<i32>, date: Option<&Timestamp>, spared: Option<i32>) -> S3Result<Due> {
    if days.is_some() == date.is_some() {
        return Err(s3_error!(
            MalformedXML,
            "an action needs either a number of days or a date"
        ));
    }
    Ok(Due {
        days: unsigned(days.unwrap_or(0))?,
        date_ms: date.map(millis_of),
        spared_versions: unsigned(spared.unwrap_or(0))?,
        keeps_redundancy: false,
    })
}

fn unsigned<S, U: TryFrom<S>>(number: S) -> S3Result<U> {
    U::try_from(number).map_err(|_| {
        s3_error!(
            InvalidArgument,
            "the numbers in a lifecycle rule must not be negative"
        )
    })
}

/// Conditions beside one another must all hold, also without `And`.
fn parse_filter(rule: &LifecycleRule) -> S3Result<LifecycleFilter> {
    let filter = rule.filter.clone().unwrap_or_default();
    let form = match (&rule.filter, &filter.and) {
        (None, _) => Form::BarePrefix,
        (_, None) => Form::Single,
        (_, Some(_)) => Form::Conjunction,
    };
    let and = filter.and.unwrap_or_default();
    let prefixes = [&rule.prefix, &filter.prefix, &and.prefix]
        .into_iter()
        .flatten();
    let prefix = prefixes.clone().max();
    if prefix.is_some_and(|longest| !prefixes.clone().all(|it| longest.starts_with(it.as_str()))) {
        return Err(s3_error!(MalformedXML, "a rule can have only one prefix"));
    }
    let tags = filter
        .tag
        .into_iter()
        .chain(and.tags.into_iter().flatten())
        .map(|tag| match tag.key {
            Some(key) if !key.is_empty() => Ok(KeyValue {
                key,
                value: tag.value,
            }),
            _ => Err(s3_error!(MalformedXML, "a tag needs a key")),
        });
    let larger_than = filter
        .object_size_greater_than
        .max(and.object_size_greater_than);
    let smaller_than = filter
        .object_size_less_than
        .into_iter()
        .chain(and.object_size_less_than)
        .min();
    Ok(LifecycleFilter {
        prefix: prefix.cloned(),
        tags: tags.collect::<S3Result<_>>()?,
        larger_than: larger_than.map(unsigned).transpose()?,
        smaller_than: smaller_than.map(unsigned).transpose()?,
        form: form.into(),
    })
}

fn show_rule(rule: settings::LifecycleRule) -> LifecycleRule {
    let days = |due: Due| due.date_ms.is_none().then_some(due.days.cast_signed());
    let date = |due: Due| due.date_ms.map(timestamp);
    let spared = |due: Due| (due.spared_versions > 0).then_some(due.spared_versions.cast_signed());
    let class = |due: Due| {
        Some(TransitionStorageClass::from_static(
            match due.keeps_redundancy {
                true => DISK,
                false => TransitionStorageClass::STANDARD_IA,
            },
        ))
    };
    let filter = rule.filter.unwrap_or_default();
    let (prefix, filter) = match filter.form() {
        Form::BarePrefix => (filter.prefix, None),
        Form::Single | Form::Conjunction => (None, Some(show_filter(filter))),
    };
    let expiration = LifecycleExpiration {
        date: rule.expiration.and_then(date),
        days: rule.expiration.and_then(days),
        expired_object_delete_marker: rule.expires_lone_markers,
    };
    LifecycleRule {
        id: Some(rule.id),
        status: ExpirationStatus::from_static(match rule.enabled {
            true => ExpirationStatus::ENABLED,
            false => ExpirationStatus::DISABLED,
        }),
        prefix,
        filter,
        expiration: Some(expiration).filter(|it| *it != LifecycleExpiration::default()),
        transitions: rule.transition.map(|due| {
            vec![Transition {
                date: date(due),
                days: days(due),
                storage_class: class(due),
            }]
        }),
        noncurrent_version_expiration: rule.noncurrent_expiration.map(|due| {
            NoncurrentVersionExpiration {
                newer_noncurrent_versions: spared(due),
                noncurrent_days: days(due),
            }
        }),
        noncurrent_version_transitions: rule.noncurrent_transition.map(|due| {
            vec![NoncurrentVersionTransition {
                newer_noncurrent_versions: spared(due),
                noncurrent_days: days(due),
                storage_class: class(due),
            }]
        }),
        abort_incomplete_multipart_upload: rule.upload_days.map(|days| {
            AbortIncompleteMultipartUpload {
                days_after_initiation: Some(days.cast_signed()),
            }
        }),
    }
}

fn show_filter(filter: LifecycleFilter) -> LifecycleRuleFilter {
    let is_single = filter.form() == Form::Single && filter.tags.len() <= 1;
    let mut tags = filter.tags.into_iter().map(|it| Tag {
        key: Some(it.key),
        value: it.value,
    });
    let object_size_greater_than = filter.larger_than.map(u64::cast_signed);
    let object_size_less_than = filter.smaller_than.map(u64::cast_signed);
    if is_single {
        return LifecycleRuleFilter {
            and: None,
            object_size_greater_than,
            object_size_less_than,
            prefix: filter.prefix,
            tag: tags.next(),
        };
    }
    let and = LifecycleRuleAndOperator {
        object_size_greater_than,
        object_size_less_than,
        prefix: filter.prefix,
        tags: Some(tags.collect()),
    };
    LifecycleRuleFilter {
        and: Some(and),
        ..Default::default()
    }
}
