//! The default encryption of a bucket.

use http::StatusCode;
use ozone_client::wire::encryption::KeyKind;
use ozone_client::wire::settings::Encryption as Setting;
use s3s::dto::*;
use s3s::{S3Request, S3Response, s3_error};

use crate::error::custom;
use crate::gateway::{Gateway, HandlerResult};
use crate::object::encryption::{AES256, KMS, server_key};

impl Gateway {
    pub(crate) async fn encryption_get(
        &self,
        request: S3Request<GetBucketEncryptionInput>,
    ) -> HandlerResult<GetBucketEncryptionOutput> {
        let Some(setting) = self
            .setting::<Setting>(&request, &request.input.bucket)
            .await?
        else {
            let message = "the bucket has no default encryption".to_owned();
            return Err(custom(
                "ServerSideEncryptionConfigurationNotFoundError",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        let algorithm = if setting.is_named { KMS } else { AES256 };
        let rules = vec![ServerSideEncryptionRule {
            apply_server_side_encryption_by_default: Some(ServerSideEncryptionByDefault {
                sse_algorithm: ServerSideEncryption::from_static(algorithm),
                kms_master_key_id: setting.is_named.then_some(setting.key_name),
            }),
            bucket_key_enabled: Some(setting.bucket_key_enabled),
        }];
        Ok(S3Response::new(GetBucketEncryptionOutput {
            server_side_encryption_configuration: Some(ServerSideEncryptionConfiguration { rules }),
        }))
    }

    pub(crate) async fn encryption_put(
        &self,
        request: S3Request<PutBucketEncryptionInput>,
    ) -> HandlerResult<PutBucketEncryptionOutput> {
        let [rule] = &request.input.server_side_encryption_configuration.rules[..] else {
            return Err(s3_error!(
                MalformedXML,
                "the configuration needs exactly one rule"
            ));
        };
        let (kind, key_name) = match &rule.apply_server_side_encryption_by_default {
            Some(it) => server_key(it.sse_algorithm.as_str(), it.kms_master_key_id.as_deref())?,
            None => (KeyKind::Default, String::new()),
        };
        let setting = Setting {
            is_named: kind == KeyKind::Named,
            key_name,
            bucket_key_enabled: rule.bucket_key_enabled == Some(true),
        };
        self.set_setting(&request, &request.input.bucket, setting)
            .await?;
        Ok(S3Response::new(PutBucketEncryptionOutput {}))
    }

    pub(crate) async fn encryption_delete(
        &self,
        request: S3Request<DeleteBucketEncryptionInput>,
    ) -> HandlerResult<DeleteBucketEncryptionOutput> {
        self.remove_setting::<Setting>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(DeleteBucketEncryptionOutput {}))
    }
}
