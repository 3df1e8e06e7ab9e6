//! The object lock of a bucket, and the retention and legal hold of an object.

use http::StatusCode;
use ozone_client::proto::InodeLock;
use ozone_client::wire::settings::{self, LockChange, ObjectLock, Retention};
use s3s::dto::*;
use s3s::xml::DeError;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

use crate::body::{xml_copy, xml_digests};
use crate::error::{custom, to_s3_error};
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::timestamp;
use crate::object::read::Key;
use crate::object::{lock, names};

impl Gateway {
    pub(crate) async fn object_lock_put(
        &self,
        request: S3Request<PutObjectLockConfigurationInput>,
    ) -> HandlerResult<PutObjectLockConfigurationOutput> {
        let config = request
            .input
            .object_lock_configuration
            .clone()
            .unwrap_or_default();
        if config
            .object_lock_enabled
            .is_none_or(|it| it.as_str() != ObjectLockEnabled::ENABLED)
        {
            return Err(s3_error!(MalformedXML, "ObjectLockEnabled must be Enabled"));
        }
        let default_retention = config.rule.map(parse_default).transpose()?;
        self.set_setting(
            &request,
            &request.input.bucket,
            ObjectLock { default_retention },
        )
        .await?;
        Ok(S3Response::new(Default::default()))
    }

    pub(crate) async fn object_lock_get(
        &self,
        request: S3Request<GetObjectLockConfigurationInput>,
    ) -> HandlerResult<GetObjectLockConfigurationOutput> {
        let Some(setting) = self
            .setting::<ObjectLock>(&request, &request.input.bucket)
            .await?
        else {
            let message = "Object Lock configuration does not exist for this bucket".to_owned();
            return Err(custom(
                "ObjectLockConfigurationNotFoundError",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        let positive = |number: u32| (number > 0).then_some(number.cast_signed());
        let rule = setting.default_retention.map(|it| ObjectLockRule {
            default_retention: Some(DefaultRetention {
                mode: Some(ObjectLockRetentionMode::from_static(it.mode().name())),
                days: positive(it.days),
                years: positive(it.years),
            }),
        });
        let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
        Ok(S3Response::new(GetObjectLockConfigurationOutput {
            object_lock_configuration: Some(ObjectLockConfiguration {
                object_lock_enabled,
                rule,
            }),
        }))
    }

    pub(crate) async fn retention_put(
        &self,
        request: S3Request<PutObjectRetentionInput>,
    ) -> HandlerResult<PutObjectRetentionOutput> {
        let known = xml_copy::for_each_element(&request, |element, name| match name {
            b"Mode" | b"RetainUntilDate" => element.content::<String>().map(drop),
            _ => Err(DeError::UnexpectedTagName),
        });
        known.map_err(|_| {
            s3_error!(
                NotImplemented,
                "a retention has only Mode and RetainUntilDate: event holds are not implemented"
            )
        })?;
        let input = &request.input;
        let retention =
            input
                .retention
                .as_ref()
                .and_then(|it| match (&it.mode, &it.retain_until_date) {
                    (None, None) => Some(Retention::default()),
                    (mode, date) => lock::retention(mode.as_ref()?.as_str(), date.as_ref()?),
                });
        if retention.is_none() {
            return Err(s3_error!(
                MalformedXML,
                "a retention needs the Mode GOVERNANCE or COMPLIANCE, and a RetainUntilDate"
            ));
        }
        let key = names::address(&input.key, input.version_id.as_deref())?;
        self.change_lock(
            &request,
            &input.bucket,
            &key,
            LockChange {
                retention,
                legal_hold: None,
            },
        )
        .await?;
        Ok(S3Response::new(Default::default()))
    }

    pub(crate) async fn retention_get(
        &self,
        request: S3Request<GetObjectRetentionInput>,
    ) -> HandlerResult<GetObjectRetentionOutput> {
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let found = self
            .find_lock(&request, &input.bucket, &key, "getobjectretention")
            .await?;
        let retention = found.retention().ok_or_else(not_set)?;
        Ok(S3Response::new(GetObjectRetentionOutput {
            retention: Some(ObjectLockRetention {
                mode: Some(ObjectLockRetentionMode::from_static(
                    retention.mode().name(),
                )),
                retain_until_date: Some(timestamp(retention.until_ms)),
            }),
        }))
    }

    pub(crate) async fn legal_hold_put(
        &self,
        request: S3Request<PutObjectLegalHoldInput>,
    ) -> HandlerResult<PutObjectLegalHoldOutput> {
        let input = &request.input;
        let legal_hold = input
            .legal_hold
            .as_ref()
            .and_then(|it| lock::parse_hold(it.status.as_ref()?.as_str()));
        if legal_hold.is_none() {
            return Err(s3_error!(MalformedXML, "Status must be ON or OFF"));
        }
        let key = names::address(&input.key, input.version_id.as_deref())?;
        self.change_lock(
            &request,
            &input.bucket,
            &key,
            LockChange {
                retention: None,
                legal_hold,
            },
        )
        .await?;
        Ok(S3Response::new(Default::default()))
    }

    pub(crate) async fn legal_hold_get(
        &self,
        request: S3Request<GetObjectLegalHoldInput>,
    ) -> HandlerResult<GetObjectLegalHoldOutput> {
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let found = self
            .find_lock(&request, &input.bucket, &key, "getobjectlegalhold")
            .await?;
        let status = lock::hold_name(found.legal_hold.ok_or_else(not_set)?);
        Ok(S3Response::new(GetObjectLegalHoldOutput {
            legal_hold: Some(ObjectLockLegalHold {
                status: Some(ObjectLockLegalHoldStatus::from_static(status)),
            }),
        }))
    }

    async fn change_lock<I>(
        &self,
        request: &S3Request<I>,
        bucket: &str,
        key: &str,
        change: LockChange,
    ) -> S3Result<()> {
        xml_digests::verify(request)?;
        let objects = self.objects_for_setting(request, bucket).await?;
        let name = names::key(&objects, &self.volume, bucket, key).await?;
        objects
            .set_object_lock(name, change)
            .await
            .map_err(to_s3_error)
    }

    async fn find_lock<I>(
        &self,
        request: &S3Request<I>,
        bucket: &str,
        key: &str,
        action: &'static str,
    ) -> S3Result<InodeLock> {
        let objects = self
            .objects_for_setting(request, bucket)
            .await?
            .for_s3_action(action);
        let name = names::key(&objects, &self.volume, bucket, key).await?;
        let info = objects.head_object(name).await.map_err(to_s3_error)?;
        let found = lock::of_key(&Key::new(info, key)?.info);
        if found == InodeLock::default() {
            let setting = objects
                .as_process()
                .bucket_setting::<ObjectLock>(&self.volume, bucket)
                .await;
            if setting.map_err(to_s3_error)?.is_none() {
                return Err(s3_error!(
                    InvalidRequest,
                    "Bucket is missing Object Lock Configuration"
                ));
            }
        }
        Ok(found)
    }
}

fn not_set() -> S3Error {
    custom(
        "NoSuchObjectLockConfiguration",
        StatusCode::NOT_FOUND,
        "The object has no such lock".to_owned(),
    )
}

fn parse_default(rule: ObjectLockRule) -> S3Result<settings::DefaultRetention> {
    let DefaultRetention { mode, days, years } = rule.default_retention.unwrap_or_default();
    let mode = mode.and_then(|it| lock::parse_mode(it.as_str()));
    let Some((mode, period)) = mode.zip(days.xor(years)) else {
        return Err(s3_error!(
            MalformedXML,
            "a default retention needs the Mode GOVERNANCE or COMPLIANCE, and either Days or Years"
        ));
    };
    if period <= 0 {
        let message = "the default retention period must be a positive integer".to_owned();
        return Err(custom(
            "InvalidRetentionPeriod",
            StatusCode::BAD_REQUEST,
            message,
        ));
    }
    Ok(settings::DefaultRetention {
        mode: mode.into(),
        days: days.unwrap_or(0).cast_unsigned(),
        years: years.unwrap_or(0).cast_unsigned(),
    })
}
