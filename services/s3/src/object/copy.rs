//! CopyObject. The OM makes both keys refer to the same blocks where it can.

use http::HeaderMap;
use ozone_client::Objects;
use ozone_client::objects::{CopyFrom, KeyName, S3Key};
use ozone_client::proto::ObjectChecksum;
use ozone_client::wire::hdds::KeyValue;
use ozone_client::wire::om::{CopyKeyResponse, Status};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::auth::grants::{self, Holder};
use crate::body::checksum::{self, with_checksum};
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::fields::timestamp;
use crate::object::attributes::{ETAG, Headers, Pairs, tags_from_header};
use crate::object::conditions::{self, Conditions};
use crate::object::encryption::Sse;
use crate::object::read::{EMPTY_ETAG, Key};
use crate::object::{expiration, lock, names, storage_class};

/// Builds [`Conditions`] from the `x-amz-copy-source-if-*` fields of an input.
macro_rules! source_conditions {
    ($input:expr) => {
        Conditions {
            if_match: $input
                .copy_source_if_match
                .as_ref()
                .map($crate::object::conditions::ETags::of),
            if_none_match: $input
                .copy_source_if_none_match
                .as_ref()
                .map($crate::object::conditions::ETags::of),
            if_modified_since: $input.copy_source_if_modified_since.clone(),
            if_unmodified_since: $input.copy_source_if_unmodified_since.clone(),
        }
    };
}
pub(crate) use source_conditions;

/// Parses `x-amz-copy-source`. Amazon reads `+` in it as a space, but `s3s` does not.
pub(crate) fn source_header(headers: &HeaderMap) -> S3Result<CopySource> {
    headers
        .get("x-amz-copy-source")
        .and_then(|value| std::str::from_utf8(value.as_bytes()).ok())
        .and_then(|text| CopySource::parse(&text.replace('+', "%20")).ok())
        .ok_or_else(|| s3_error!(InvalidArgument, "x-amz-copy-source must be BUCKET/KEY"))
}

/// Returns the bucket and the address of a copy source. Rejects access points.
pub(crate) fn source(source: &CopySource) -> S3Result<(&str, String)> {
    match source {
        CopySource::Bucket {
            bucket,
            key,
            version_id,
        } => Ok((bucket, names::address(key, version_id.as_deref())?)),
        _ => Err(s3_error!(
            NotImplemented,
            "access points are not implemented"
        )),
    }
}

/// The source of a copy, and the requirements of the request for it.
pub(crate) struct Source<'a> {
    pub(crate) name: KeyName<'a>,
    pub(crate) header: &'a CopySource,
    pub(crate) conditions: &'a Conditions,
    pub(crate) sse: &'a Sse,
    pub(crate) expected_bucket_owner: Option<&'a String>,
}

impl Gateway {
    /// Looks up a copy source, and checks its bucket owner and preconditions.
    pub(crate) async fn source_key(&self, objects: &Objects, source: Source<'_>) -> S3Result<Key> {
        let name = source.name;
        self.check_owner(objects, name.bucket, source.expected_bucket_owner)
            .await?;
        let objects = objects.for_s3_version(matches!(
            source.header,
            CopySource::Bucket {
                version_id: Some(_),
                ..
            }
        ));
        let info = objects
            .head_object(name)
            .await
            .map_err(|error| match error.om_status() {
                Some(Status::DeleteMarker) => s3_error!(
                    InvalidRequest,
                    "The source of a copy must not be a delete marker"
                ),
                _ => to_s3_error(error),
            })?;
        let key = Key::new(info, name.key)?;
        if key.info.is_file() {
            source.sse.check_source(key.info.encryption())?;
        }
        source.conditions.check_source(&key.state())?;
        Ok(key)
    }

    pub(crate) async fn object_copy(
        &self,
        mut request: S3Request<CopyObjectInput>,
    ) -> HandlerResult<CopyObjectOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let sse = Sse::of_write(&request.headers)?;
        let objects = sse.attach(objects);
        let (if_absent, if_match) =
            conditions::for_write(input.if_match.as_ref(), input.if_none_match.as_ref())?;
        let input = &mut request.input;
        let directive = input.metadata_directive.as_ref();
        let replaced = is_replace(directive.map(MetadataDirective::as_str))?;
        let directive = input.tagging_directive.as_ref();
        let retagged = is_replace(directive.map(TaggingDirective::as_str))?;
        let new_metadata = Headers::new(&request.headers, input.metadata.take()).into_pairs()?;
        let replication = storage_class::requested(input.storage_class.as_ref(), &new_metadata)?;
        let algorithm = checksum::requested(&request.headers);
        let header = source_header(&request.headers)?;
        let (bucket, key) = source(&header)?;
        let from = names::key(&objects, &self.volume, bucket, &key).await?;
        let to = names::key(&objects, &self.volume, &input.bucket, &input.key).await?;
        if from == to
            && !replaced
            && !retagged
            && input.storage_class.is_none()
            && algorithm.is_none()
            && sse.is_empty()
        {
            return Err(s3_error!(
                InvalidRequest,
                "This copy request is illegal because it is trying to copy an object to itself without changing the \
                 object's metadata, storage class, website redirect location or encryption attributes."
            ));
        }
        let conditions = source_conditions!(input);
        let source = Source {
            name: from,
            header: &header,
            conditions: &conditions,
            sse: &sse,
            expected_bucket_owner: input.expected_source_bucket_owner.as_ref(),
        };
        let found = self.source_key(&objects, source).await?;
        let computed = self
            .source_checksum(&objects, (from, &found), None, algorithm)
            .await?;
        let mut new = S3Key {
            checksum: computed.clone(),
            metadata: new_metadata,
            tags: tags_from_header(input.tagging.as_deref())?,
            lock: lock::requested(&request.headers)?,
            acls: Holder::Key.initial(&request.headers)?,
            bucket_owner_grants: grants::of_bucket_owner(&request.headers),
            if_absent,
            if_match,
            ..Default::default()
        };
        if found.size() == 0 && (!found.info.is_file() || to.key.ends_with('/')) {
            if !replaced {
                new.metadata = pairs(&found.info.metadata);
            }
            if !retagged {
                new.tags = pairs(&found.info.tags);
            }
            return put_marker(&objects, &sse, &found, to, new).await;
        }
        let to = names::file(&objects, to.volume, to.bucket, to.key).await?;
        let copy = CopyFrom {
            name: from,
            etag: (conditions.any() || computed.is_some()).then_some(found.etag.as_str()),
            replace_metadata: replaced,
            replace_tags: retagged,
        };
        // The OM's copy of a key onto itself changes only the metadata.
        let copied =
            if from == to && replication.is_some() && found.info.ec_replication_config.is_none() {
                new.if_match.get_or_insert_with(|| found.etag.clone());
                Box::pin(objects.copy_data(copy, to, new, replication)).await
            } else {
                objects.copy_object(copy, to, new, replication).await
            };
        let copied = copied.map_err(to_s3_error)?;
        let kept = found.checksum().filter(|_| copied.etag() == found.etag);
        Ok(copy_response(
            &sse,
            &found,
            copied,
            computed.as_ref().or(kept),
        ))
    }
}

fn copy_response(
    sse: &Sse,
    source: &Key,
    copied: CopyKeyResponse,
    sum: Option<&ObjectChecksum>,
) -> S3Response<CopyObjectOutput> {
    sse.response(
        copied.encryption.as_ref(),
        CopyObjectOutput {
            copy_object_result: Some(CopyObjectResult {
                e_tag: Some(ETag::Strong(copied.etag().to_owned())),
                last_modified: Some(timestamp(copied.modification_time())),
                checksum_type: sum.map(checksum::type_of),
                ..with_checksum!(CopyObjectResult, sum)
            }),
            expiration: expiration::header(copied.expiry.as_ref()),
            version_id: copied.version_id,
            copy_source_version_id: source.info.version_id.clone(),
            ..Default::default()
        },
    )
}

/// Converts stored metadata or tags, omitting the ETag.
fn pairs(stored: &[KeyValue]) -> Pairs {
    let stored = stored.iter().filter(|pair| pair.key != ETAG);
    let pair = |pair: &KeyValue| (pair.key.clone(), pair.value.clone().unwrap_or_default());
    stored.map(pair).collect()
}

/// Creates an empty object. In a filesystem bucket, a key with a trailing slash becomes a directory. Hadoop's S3A
/// copies such markers when it renames a directory.
async fn put_marker(
    objects: &Objects,
    sse: &Sse,
    source: &Key,
    to: KeyName<'_>,
    mut new: S3Key,
) -> HandlerResult<CopyObjectOutput> {
    let sum = new.checksum.clone();
    new.etag = Some(EMPTY_ETAG.to_owned());
    let put = objects
        .upload(to, None)
        .put(new)
        .await
        .map_err(to_s3_error)?;
    Ok(copy_response(
        sse,
        source,
        put.into_copy(EMPTY_ETAG.to_owned()),
        sum.as_ref(),
    ))
}

/// Whether a metadata or tagging directive is `REPLACE`.
fn is_replace(text: Option<&str>) -> S3Result<bool> {
    match text {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(s3_error!(
            InvalidArgument,
            "directive must be COPY or REPLACE"
        )),
    }
}
