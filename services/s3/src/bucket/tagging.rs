//! The tags of a bucket.

use http::StatusCode;
use ozone_client::wire::settings::{BucketSetting, Tags, tags};
use s3s::dto::*;
use s3s::xml::DeError;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::body::xml_copy;
use crate::error::custom;
use crate::gateway::{Gateway, HandlerResult};
use crate::object::attributes::tags_from_set;

const MAX_TAGS: usize = 50;

fn validated(set: &[Tag]) -> S3Result<Tags> {
    let pairs = tags_from_set(set, MAX_TAGS)?.into_iter();
    let entries = pairs
        .map(|(key, value)| tags::Entry { key, value })
        .collect();
    Ok(Tags { entries })
}

/// Returns the tags in the document of CreateBucket, where Terraform sends them.
pub(super) fn initial(request: &S3Request<CreateBucketInput>) -> S3Result<Option<BucketSetting>> {
    let mut set: Vec<Tag> = Vec::new();
    let parsed = xml_copy::for_each_element(request, |element, name| match name {
        b"LocationConstraint" => element.content::<String>().map(drop),
        b"Tags" => element
            .list_content::<Tag>("Tag")
            .map(|tags| set.extend(tags)),
        _ => Err(DeError::UnexpectedTagName),
    });
    parsed.map_err(|_| {
        s3_error!(
            MalformedXML,
            "CreateBucketConfiguration takes LocationConstraint and Tags"
        )
    })?;
    let tags = validated(&set)?;
    Ok((!set.is_empty()).then(|| BucketSetting::from(tags)))
}

impl Gateway {
    pub(crate) async fn bucket_tagging_put(
        &self,
        request: S3Request<PutBucketTaggingInput>,
    ) -> HandlerResult<PutBucketTaggingOutput> {
        let tags = validated(&request.input.tagging.tag_set)?;
        self.set_setting(&request, &request.input.bucket, tags)
            .await?;
        Ok(S3Response::new(PutBucketTaggingOutput {}))
    }

    pub(crate) async fn bucket_tagging_get(
        &self,
        request: S3Request<GetBucketTaggingInput>,
    ) -> HandlerResult<GetBucketTaggingOutput> {
        let stored = self
            .setting::<Tags>(&request, &request.input.bucket)
            .await?
            .unwrap_or_default();
        if stored.entries.is_empty() {
            return Err(custom(
                "NoSuchTagSet",
                StatusCode::NOT_FOUND,
                "The TagSet does not exist".to_owned(),
            ));
        }
        let tags = stored.entries.into_iter().map(|it| Tag {
            key: Some(it.key),
            value: Some(it.value),
        });
        Ok(S3Response::new(GetBucketTaggingOutput {
            tag_set: tags.collect(),
        }))
    }

    pub(crate) async fn bucket_tagging_delete(
        &self,
        request: S3Request<DeleteBucketTaggingInput>,
    ) -> HandlerResult<DeleteBucketTaggingOutput> {
        self.remove_setting::<Tags>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(DeleteBucketTaggingOutput {}))
    }
}
