//! The tags of a bucket.

use http::StatusCode;
use ozone_client::wire::settings::{Tags, tags};
use s3s::dto::*;
use s3s::{S3Request, S3Response};

use crate::error::custom;
use crate::gateway::{Gateway, HandlerResult};
use crate::object::attributes::tags_from_set;

const MAX_TAGS: usize = 50;

impl Gateway {
    pub(crate) async fn bucket_tagging_put(
        &self,
        request: S3Request<PutBucketTaggingInput>,
    ) -> HandlerResult<PutBucketTaggingOutput> {
        let pairs = tags_from_set(&request.input.tagging.tag_set, MAX_TAGS)?;
        let entries = pairs
            .into_iter()
            .map(|(key, value)| tags::Entry { key, value })
            .collect();
        self.set_setting(&request, &request.input.bucket, Tags { entries })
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
