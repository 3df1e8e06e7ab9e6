//! Object tagging operations.

use s3s::dto::*;
use s3s::{S3Request, S3Response};

use crate::body::xml_digests;
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};

use crate::object::attributes::{MAX_TAGS, tags_from_set};
use crate::object::names;
use crate::object::read::Key;

impl Gateway {
    pub(crate) async fn tagging_put(
        &self,
        request: S3Request<PutObjectTaggingInput>,
    ) -> HandlerResult<PutObjectTaggingOutput> {
        xml_digests::verify(&request)?;
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let name = names::key(&objects, &self.volume, &input.bucket, &key).await?;
        let tags = tags_from_set(&input.tagging.tag_set, MAX_TAGS)?;
        let objects = objects.for_s3_action("putobjecttagging");
        let version_id = objects.set_tags(name, &tags).await.map_err(to_s3_error)?;
        Ok(S3Response::new(PutObjectTaggingOutput { version_id }))
    }

    pub(crate) async fn tagging_get(
        &self,
        request: S3Request<GetObjectTaggingInput>,
    ) -> HandlerResult<GetObjectTaggingOutput> {
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let name = names::key(&objects, &self.volume, &input.bucket, &key).await?;
        let objects = objects.for_s3_action("getobjecttagging");
        let info = objects.head_object(name).await.map_err(to_s3_error)?;
        let key = Key::new(info, &input.key)?;
        let tags = key.info.tags.into_iter();
        let tag = |pair: ozone_client::wire::hdds::KeyValue| Tag {
            key: Some(pair.key),
            value: Some(pair.value.unwrap_or_default()),
        };
        Ok(S3Response::new(GetObjectTaggingOutput {
            tag_set: tags.map(tag).collect(),
            version_id: key.info.version_id,
        }))
    }

    pub(crate) async fn tagging_delete(
        &self,
        request: S3Request<DeleteObjectTaggingInput>,
    ) -> HandlerResult<DeleteObjectTaggingOutput> {
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let name = names::key(&objects, &self.volume, &input.bucket, &key).await?;
        let version_id = objects.set_tags(name, &[]).await.map_err(to_s3_error)?;
        Ok(S3Response::new(DeleteObjectTaggingOutput { version_id }))
    }
}
