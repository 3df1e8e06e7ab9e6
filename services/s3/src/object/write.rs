//! PutObject, DeleteObject and DeleteObjects.

use futures::StreamExt;
use ozone_client::Objects;
use ozone_client::objects::S3Key;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::auth::grants::{self, Holder};
use crate::body::upload::{self, Declared};
use crate::body::{checksum, xml_digests};
use crate::error::{error_with_message, is_xml_char, to_s3_error};
use crate::gateway::deletions::BATCH_KEYS;
use crate::gateway::{Gateway, HandlerResult};
use crate::object::attributes::{Headers, tags_from_header};
use crate::object::encryption::Sse;
use crate::object::{conditions, expiration, lock, names, storage_class};

/// Maximum number of keys per DeleteObjects request.
const MAX_DELETES: usize = 1000;
/// Concurrent deletions of one request. They fill the next batch while one is in flight.
const DELETE_CONCURRENCY: usize = 2 * BATCH_KEYS;

/// Builds an upload's output from the computed ETag and checksums.
macro_rules! stored {
    ($output:ident, $received:expr) => {{
        let received = $received;
        $output {
            e_tag: Some(ETag::Strong(received.etag)),
            ..$crate::body::checksum::with_checksum!($output, received.checksum.as_ref())
        }
    }};
}
pub(crate) use stored;

impl Gateway {
    pub(crate) async fn object_put(
        &self,
        mut request: S3Request<PutObjectInput>,
    ) -> HandlerResult<PutObjectOutput> {
        let owner = request.input.expected_bucket_owner.clone();
        let bucket = request.input.bucket.clone();
        let objects = self
            .objects_for_bucket(&request, &bucket, owner.as_ref())
            .await?;
        let declared = Declared::of_upload(&request.headers, request.trailing_headers.take())?;
        let acls = Holder::Key.initial(&request.headers)?;
        let lock = lock::requested(&request.headers)?;
        let input = &mut request.input;
        let name = names::key(&objects, &self.volume, &input.bucket, &input.key).await?;
        let (if_absent, if_match) =
            conditions::for_write(input.if_match.as_ref(), input.if_none_match.as_ref())?;
        let metadata = Headers::new(&request.headers, input.metadata.take()).into_pairs()?;
        let tags = tags_from_header(input.tagging.as_deref())?;
        let replication = storage_class::requested(input.storage_class.as_ref(), &metadata)?;
        let sse = Sse::of_put(&request.headers, &objects, name).await?;
        let objects = sse.attach(objects);
        let mut upload = objects.upload(name, replication);
        if request.credentials.is_none() && request.headers.contains_key(http::header::EXPECT) {
            // Otherwise only the commit checks the rights to a small object, which saves a request.
            upload.check().await.map_err(to_s3_error)?;
        }
        let mut reservation = self.memory_of(&objects).upload_reservation();
        let mut received =
            upload::receive(input.body.take(), declared, &mut upload, &mut reservation).await?;
        let key = S3Key {
            etag: Some(received.etag.clone()),
            checksum: received.checksum.clone(),
            parts: Vec::new(),
            metadata,
            tags,
            lock,
            acls,
            bucket_owner_grants: grants::of_bucket_owner(&request.headers),
            if_absent,
            if_match,
            copy_of: None,
            source_mode: None,
        };
        let put = upload.put(key).await.map_err(to_s3_error)?;
        received.etag = put.etag.unwrap_or(received.etag);
        Ok(sse.response(
            put.encryption.as_ref(),
            PutObjectOutput {
                expiration: expiration::header(put.expiry.as_ref()),
                version_id: put.version_id,
                checksum_type: received.checksum.as_ref().map(checksum::type_of),
                ..stored!(PutObjectOutput, received)
            },
        ))
    }

    pub(crate) async fn object_delete(
        &self,
        request: S3Request<DeleteObjectInput>,
    ) -> HandlerResult<DeleteObjectOutput> {
        let input = &request.input;
        let key = names::address(&input.key, input.version_id.as_deref())?;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let if_match = conditions::for_write(input.if_match.as_ref(), None)?.1;
        let marker = self.delete(&objects, &input.bucket, &key, if_match).await?;
        Ok(S3Response::new(DeleteObjectOutput {
            delete_marker: marker.is_some().then_some(true),
            version_id: marker.or(request.input.version_id),
            ..Default::default()
        }))
    }

    /// Deletes a key or a version, and returns the id of the delete marker that was added or removed.
    /// Without `if_match` this is idempotent: a missing key is not an error.
    async fn delete(
        &self,
        objects: &Objects,
        bucket: &str,
        key: &str,
        if_match: Option<String>,
    ) -> S3Result<Option<String>> {
        let name = names::key(objects, &self.volume, bucket, key).await?;
        if if_match.is_some() {
            return objects
                .delete_with_marker(name, if_match)
                .await
                .map_err(to_s3_error);
        }
        match self.deletions.delete(objects, name).await {
            Err(error) if error.is_not_found() => match to_s3_error(error) {
                error
                    if matches!(
                        error.code(),
                        s3s::S3ErrorCode::NoSuchKey | s3s::S3ErrorCode::NoSuchVersion
                    ) =>
                {
                    Ok(None)
                }
                error => Err(error),
            },
            deleted => deleted.map_err(to_s3_error),
        }
    }

    pub(crate) async fn objects_delete(
        &self,
        request: S3Request<DeleteObjectsInput>,
    ) -> HandlerResult<DeleteObjectsOutput> {
        xml_digests::require(&request)?;
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        if input.delete.objects.len() > MAX_DELETES {
            return Err(s3_error!(
                MalformedXML,
                "a request can delete at most 1000 keys"
            ));
        }
        let unnameable = |item: &&ObjectIdentifier| !item.key.chars().all(is_xml_char);
        if let Some(item) = input.delete.objects.iter().find(unnameable) {
            let message = format!(
                "XML cannot represent the key {:?}: use DeleteObject",
                item.key
            );
            return Err(error_with_message(s3s::S3ErrorCode::MalformedXML, message));
        }
        // Report a missing bucket once rather than for each key.
        let info = objects
            .as_process()
            .bucket_properties(&self.volume, &input.bucket)
            .await;
        info.map_err(to_s3_error)?;
        let delete_one = |item: &ObjectIdentifier| {
            let etag = item.e_tag.as_ref().map(|etag| etag.value().to_owned());
            let key =
                reject_conditions(item).and(names::address(&item.key, item.version_id.as_deref()));
            let objects = objects.for_s3_version(item.version_id.is_some());
            async move {
                let key = key?;
                self.delete(&objects, &input.bucket, &key, etag).await
            }
        };
        let outcomes: Vec<_> = futures::stream::iter(input.delete.objects.iter().map(delete_one))
            .buffered(DELETE_CONCURRENCY)
            .collect()
            .await;
        let quiet = input.delete.quiet == Some(true);
        let (mut deleted, mut errors) = (Vec::new(), Vec::new());
        for (item, outcome) in input.delete.objects.iter().zip(outcomes) {
            let (key, version_id) = (Some(item.key.clone()), item.version_id.clone());
            match outcome {
                Ok(marker) if !quiet => deleted.push(DeletedObject {
                    key,
                    version_id,
                    delete_marker: marker.is_some().then_some(true),
                    delete_marker_version_id: marker,
                }),
                Ok(_) => {}
                Err(error) => errors.push(Error {
                    code: Some(error.code().as_str().to_owned()),
                    message: error.message().map(str::to_owned),
                    key,
                    version_id,
                }),
            }
        }
        Ok(S3Response::new(DeleteObjectsOutput {
            deleted: Some(deleted),
            errors: Some(errors),
            ..Default::default()
        }))
    }
}

/// Rejects delete preconditions other than the ETag.
fn reject_conditions(item: &ObjectIdentifier) -> S3Result<()> {
    match (item.size, &item.last_modified_time) {
        (None, None) => Ok(()),
        _ => Err(s3_error!(
            NotImplemented,
            "a condition on size or time is not implemented"
        )),
    }
}
