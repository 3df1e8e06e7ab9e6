//! The public access block and the object ownership of a bucket. The OM enforces them.

use http::StatusCode;
use ozone_client::wire::settings::ownership::Rule;
use ozone_client::wire::settings::{BucketSetting, Ownership, PublicAccessBlock};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::error::custom;
use crate::gateway::{Gateway, HandlerResult};

const RULES: [(&str, Rule); 3] = [
    (ObjectOwnership::OBJECT_WRITER, Rule::ObjectWriter),
    (
        ObjectOwnership::BUCKET_OWNER_PREFERRED,
        Rule::BucketOwnerPreferred,
    ),
    (
        ObjectOwnership::BUCKET_OWNER_ENFORCED,
        Rule::BucketOwnerEnforced,
    ),
];
const CHOICES: &str = "ObjectWriter, BucketOwnerPreferred or BucketOwnerEnforced";

fn ownership(name: &ObjectOwnership) -> Option<Ownership> {
    let found = RULES.into_iter().find(|(it, _)| *it == name.as_str());
    found.map(|(_, rule)| Ownership { rule: rule.into() })
}

/// Returns the ownership that a request for a new bucket asks for.
pub(super) fn initial_ownership(input: &CreateBucketInput) -> S3Result<Option<BucketSetting>> {
    let Some(name) = &input.object_ownership else {
        return Ok(None);
    };
    let invalid = || {
        s3_error!(
            InvalidArgument,
            "x-amz-object-ownership must be {}",
            CHOICES
        )
    };
    Ok(Some(ownership(name).ok_or_else(invalid)?.into()))
}

impl Gateway {
    pub(crate) async fn ownership_get(
        &self,
        request: S3Request<GetBucketOwnershipControlsInput>,
    ) -> HandlerResult<GetBucketOwnershipControlsOutput> {
        let Some(found) = self
            .setting::<Ownership>(&request, &request.input.bucket)
            .await?
        else {
            let message = "The bucket ownership controls were not found".to_owned();
            return Err(custom(
                "OwnershipControlsNotFoundError",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        let rules = RULES.into_iter().filter(|(_, rule)| *rule == found.rule());
        let rules = rules.map(|(name, _)| OwnershipControlsRule {
            object_ownership: ObjectOwnership::from_static(name),
        });
        Ok(S3Response::new(GetBucketOwnershipControlsOutput {
            ownership_controls: Some(OwnershipControls {
                rules: rules.collect(),
            }),
        }))
    }

    pub(crate) async fn ownership_put(
        &self,
        request: S3Request<PutBucketOwnershipControlsInput>,
    ) -> HandlerResult<PutBucketOwnershipControlsOutput> {
        let value = match &request.input.ownership_controls.rules[..] {
            [only] => ownership(&only.object_ownership),
            _ => None,
        };
        let value =
            value.ok_or_else(|| s3_error!(MalformedXML, "send one rule with {}", CHOICES))?;
        self.set_setting(&request, &request.input.bucket, value)
            .await?;
        Ok(S3Response::new(PutBucketOwnershipControlsOutput::default()))
    }

    pub(crate) async fn ownership_delete(
        &self,
        request: S3Request<DeleteBucketOwnershipControlsInput>,
    ) -> HandlerResult<DeleteBucketOwnershipControlsOutput> {
        self.remove_setting::<Ownership>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(
            DeleteBucketOwnershipControlsOutput::default(),
        ))
    }

    pub(crate) async fn public_block_get(
        &self,
        request: S3Request<GetPublicAccessBlockInput>,
    ) -> HandlerResult<GetPublicAccessBlockOutput> {
        let Some(found) = self
            .setting::<PublicAccessBlock>(&request, &request.input.bucket)
            .await?
        else {
            let message = "The public access block configuration was not found".to_owned();
            return Err(custom(
                "NoSuchPublicAccessBlockConfiguration",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        Ok(S3Response::new(GetPublicAccessBlockOutput {
            public_access_block_configuration: Some(PublicAccessBlockConfiguration {
                block_public_acls: Some(found.block_public_acls),
                ignore_public_acls: Some(found.ignore_public_acls),
                block_public_policy: Some(found.block_public_policy),
                restrict_public_buckets: Some(found.restrict_public_buckets),
            }),
        }))
    }

    pub(crate) async fn public_block_put(
        &self,
        request: S3Request<PutPublicAccessBlockInput>,
    ) -> HandlerResult<PutPublicAccessBlockOutput> {
        let sent = &request.input.public_access_block_configuration;
        let value = PublicAccessBlock {
            block_public_acls: sent.block_public_acls == Some(true),
            ignore_public_acls: sent.ignore_public_acls == Some(true),
            block_public_policy: sent.block_public_policy == Some(true),
            restrict_public_buckets: sent.restrict_public_buckets == Some(true),
        };
        self.set_setting(&request, &request.input.bucket, value)
            .await?;
        Ok(S3Response::new(PutPublicAccessBlockOutput::default()))
    }

    pub(crate) async fn public_block_delete(
        &self,
        request: S3Request<DeletePublicAccessBlockInput>,
    ) -> HandlerResult<DeletePublicAccessBlockOutput> {
        self.remove_setting::<PublicAccessBlock>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(DeletePublicAccessBlockOutput::default()))
    }
}
