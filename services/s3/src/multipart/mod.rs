//! Multipart uploads.

mod list;
mod metadata;

use ozone_client::Objects;
use ozone_client::model::Redundancy;
use ozone_client::objects::{CopyFrom, KeyName, S3Key};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::*;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

use crate::auth::grants::{self, Holder};
use crate::body::checksum::{self, with_checksum};
use crate::body::upload::{self, Declared};
use crate::body::xml_digests;
use crate::error::to_s3_error;
use crate::gateway::{Gateway, HandlerResult};
use crate::http::address::Address;
use crate::http::fields::{initiator, owner, part_number, timestamp};
use crate::multipart::metadata::Begun;
use crate::object::attributes::{Headers, tags_from_header};
use crate::object::conditions::{self, Conditions};
use crate::object::copy::{Source, source, source_conditions, source_header};
use crate::object::encryption::Sse;
use crate::object::read::Key;
use crate::object::write::stored;
use crate::object::{expiration, lock, names, storage_class};

/// Maximum number of entries per page.
const MAX_PAGE: i32 = 1000;

/// Derives the ETag of a copied part from the source's, because the copy never reads the data. It is the part's MD5 only
/// if the part is a whole source that has one.
fn copied_part_etag(source: &Key, range: Option<&std::ops::Range<u64>>) -> String {
    let etag = &source.etag;
    if !etag.contains('-') && range.is_none_or(|it| *it == (0..source.size())) {
        return etag.clone();
    }
    hex::encode(Md5::checksum(format!("{etag} {range:?}").as_bytes()))
}

pub(crate) fn page_size(requested: Option<i32>) -> S3Result<u32> {
    u32::try_from(requested.unwrap_or(MAX_PAGE).min(MAX_PAGE))
        .map_err(|_| s3_error!(InvalidArgument, "the page size must not be negative"))
}

/// Parses `bytes=first-last`. Both bounds are required and must be within the source.
fn copied_range(text: Option<&String>, size: u64) -> S3Result<Option<std::ops::Range<u64>>> {
    let Some(text) = text else { return Ok(None) };
    let invalid = || -> S3Error {
        s3_error!(
            InvalidArgument,
            "The x-amz-copy-source-range value must be of the form bytes=first-last"
        )
    };
    let (first, last) = match Range::parse(text).map_err(|_| invalid())? {
        Range::Int {
            first,
            last: Some(last),
        } => (first, last),
        _ => return Err(invalid()),
    };
    if last >= size {
        return Err(s3_error!(
            InvalidRange,
            "The range is beyond the end of the source"
        ));
    }
    Ok(Some(first..last + 1))
}

impl Gateway {
    async fn name<'a>(
        &'a self,
        objects: &Objects,
        bucket: &'a str,
        key: &'a str,
    ) -> S3Result<KeyName<'a>> {
        names::file(objects, &self.volume, bucket, key).await
    }

    pub(crate) async fn multipart_create(
        &self,
        mut request: S3Request<CreateMultipartUploadInput>,
    ) -> HandlerResult<CreateMultipartUploadOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let input = &mut request.input;
        let kind = checksum::requested(&request.headers)
            .map(|algorithm| metadata::checksum_kind(algorithm, input.checksum_type.as_ref()))
            .transpose()?;
        let key = S3Key {
            checksum: kind.clone(),
            metadata: Headers::new(&request.headers, input.metadata.take()).into_pairs()?,
            tags: tags_from_header(input.tagging.as_deref())?,
            lock: lock::requested(&request.headers)?,
            acls: Holder::Key.initial(&request.headers)?,
            bucket_owner_grants: grants::of_bucket_owner(&request.headers),
            ..Default::default()
        };
        let name = self.name(&objects, &input.bucket, &input.key).await?;
        let replication = storage_class::requested(input.storage_class.as_ref(), &key.metadata)?;
        let sse = Sse::of_write(&request.headers)?;
        let objects = sse.attach(objects);
        let id = objects
            .begin_multipart(name, key, replication)
            .await
            .map_err(to_s3_error)?;
        let begun = Begun::load(&objects, name, &id, None).await?;
        Ok(sse.response(
            begun.encryption.as_ref(),
            CreateMultipartUploadOutput {
                bucket: Some(input.bucket.clone()),
                key: Some(input.key.clone()),
                upload_id: Some(id),
                abort_date: begun.expiry.as_ref().map(|it| timestamp(it.time_ms)),
                abort_rule_id: begun.expiry.as_ref().map(expiration::rule_id),
                checksum_algorithm: kind.as_ref().map(checksum::name_of),
                checksum_type: kind.as_ref().map(checksum::type_of),
                ..Default::default()
            },
        ))
    }

    pub(crate) async fn multipart_part(
        &self,
        mut request: S3Request<UploadPartInput>,
    ) -> HandlerResult<UploadPartOutput> {
        let (bucket, owner) = (
            request.input.bucket.clone(),
            request.input.expected_bucket_owner.clone(),
        );
        let objects = self
            .objects_for_bucket(&request, &bucket, owner.as_ref())
            .await?;
        let mut declared = Declared::of_upload(&request.headers, request.trailing_headers.take())?;
        let input = &mut request.input;
        let name = self.name(&objects, &input.bucket, &input.key).await?;
        let number = part_number(input.part_number)?;
        let sse = Sse::of_write(&request.headers)?;
        let begun = Begun::load(&objects, name, &input.upload_id, Some(&sse)).await?;
        let objects = sse
            .attach(objects)
            .encrypting_like(begun.encryption.as_ref());
        checksum::check_part(&request.headers, declared.announced, begun.algorithm)?;
        let is_named = declared.has_checksum()
            || begun
                .algorithm
                .or(checksum::requested(&request.headers))
                .is_some();
        declared.algorithm = begun.algorithm.or(declared.algorithm);
        let mut upload = objects.upload(name, Redundancy::of_upload_id(&input.upload_id));
        let earlier_parts = u64::from(number).saturating_sub(1);
        upload.set_stream_offset(earlier_parts.saturating_mul(declared.length.unwrap_or(0)));
        let mut reservation = self.memory_of(&objects).upload_reservation();
        let mut received =
            upload::receive(input.body.take(), declared, &mut upload, &mut reservation).await?;
        let digests = S3Key {
            etag: Some(received.etag.clone()),
            checksum: received.checksum.clone(),
            ..Default::default()
        };
        let stored = upload.put_part(&input.upload_id, number, &digests).await;
        stored.map_err(to_s3_error)?;
        // The default checksum of a part only serves to derive that of the object.
        received.checksum.take_if(|_| !is_named);
        Ok(sse.response(
            begun.encryption.as_ref(),
            stored!(UploadPartOutput, received),
        ))
    }

    pub(crate) async fn multipart_copy(
        &self,
        request: S3Request<UploadPartCopyInput>,
    ) -> HandlerResult<UploadPartCopyOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let number = part_number(input.part_number)?;
        let header = source_header(&request.headers)?;
        let (bucket, key) = source(&header)?;
        let from = self.name(&objects, bucket, &key).await?;
        let to = self.name(&objects, &input.bucket, &input.key).await?;
        let sse = Sse::of_write(&request.headers)?;
        let begun = Begun::load(&objects, to, &input.upload_id, Some(&sse)).await?;
        let objects = sse
            .attach(objects)
            .encrypting_like(begun.encryption.as_ref());
        let conditions = source_conditions!(input);
        let source = Source {
            name: from,
            header: &header,
            conditions: &conditions,
            sse: &sse,
            expected_bucket_owner: input.expected_source_bucket_owner.as_ref(),
        };
        let found = self.source_key(&objects, source).await?;
        let range = copied_range(input.copy_source_range.as_ref(), found.size())?;
        let etag = copied_part_etag(&found, range.as_ref());
        let copy = CopyFrom {
            name: from,
            etag: Some(&found.etag),
            replace_metadata: false,
            replace_tags: false,
        };
        let digests = S3Key {
            etag: Some(etag.clone()),
            checksum: self
                .source_checksum(&objects, (from, &found), range.clone(), begun.algorithm)
                .await?,
            ..Default::default()
        };
        let part = (input.upload_id.as_str(), number, &digests);
        let modified = objects
            .copy_part((copy, range), to, part)
            .await
            .map_err(to_s3_error)?;
        Ok(sse.response(
            begun.encryption.as_ref(),
            UploadPartCopyOutput {
                copy_source_version_id: found.info.version_id,
                copy_part_result: Some(CopyPartResult {
                    e_tag: Some(ETag::Strong(etag)),
                    last_modified: Some(timestamp(modified)),
                    ..with_checksum!(CopyPartResult, digests.checksum.as_ref())
                }),
                ..Default::default()
            },
        ))
    }

    pub(crate) async fn multipart_complete(
        &self,
        request: S3Request<CompleteMultipartUploadInput>,
    ) -> HandlerResult<CompleteMultipartUploadOutput> {
        let input = &request.input;
        xml_digests::verify(&request)?;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let name = self.name(&objects, &input.bucket, &input.key).await?;
        let (if_absent, if_match) =
            conditions::for_write(input.if_match.as_ref(), input.if_none_match.as_ref())?;
        let listed = input
            .multipart_upload
            .as_ref()
            .and_then(|upload| upload.parts.as_ref());
        let parts = listed.map_or(&[][..], Vec::as_slice).iter().map(|part| {
            metadata::reject_other_checksums(part)?;
            let number = part_number(part.part_number.unwrap_or_default())?;
            let etag = part.e_tag.as_ref().map(|etag| etag.value().to_owned());
            Ok((number, etag.unwrap_or_default()))
        });
        let parts: Vec<(u32, String)> = parts.collect::<S3Result<_>>()?;
        if parts.is_empty() {
            return Err(s3_error!(MalformedXML, "The list of parts is empty"));
        }
        let verified = metadata::verify(&objects, name, &request, &parts).await?;
        let sse = Sse::of_write(&request.headers)?;
        // A completion touches no content, so a customer's key is optional.
        let keys = Some(&sse).filter(|it| !it.is_empty());
        let begun = Begun::load(&objects, name, &input.upload_id, keys).await?;
        let etag = metadata::etag(&parts);
        let key = S3Key {
            etag: Some(etag.clone()),
            checksum: verified.checksum.clone(),
            if_absent,
            if_match,
            ..Default::default()
        };
        let completed = objects
            .complete_multipart(name, &input.upload_id, (&parts, key))
            .await;
        let completed = completed.map_err(to_s3_error)?;
        let etag = completed.hash.unwrap_or(etag);
        let sum = match verified.is_known {
            true => verified.checksum,
            false => metadata::completed_checksum(&objects, name, &etag).await,
        };
        Ok(sse.response(
            begun.encryption.as_ref(),
            CompleteMultipartUploadOutput {
                expiration: expiration::header(completed.expiry.as_ref()),
                version_id: completed.version_id,
                checksum_type: sum.as_ref().map(checksum::type_of),
                location: Some(Address::of(&request.extensions).url(&input.bucket, &input.key)),
                bucket: Some(input.bucket.clone()),
                key: Some(input.key.clone()),
                e_tag: Some(ETag::Strong(etag)),
                ..with_checksum!(CompleteMultipartUploadOutput, sum.as_ref())
            },
        ))
    }

    pub(crate) async fn multipart_abort(
        &self,
        request: S3Request<AbortMultipartUploadInput>,
    ) -> HandlerResult<AbortMultipartUploadOutput> {
        let input = &request.input;
        let owner = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, owner)
            .await?;
        let name = self.name(&objects, &input.bucket, &input.key).await?;
        let aborted = objects.abort_multipart(name, &input.upload_id).await;
        aborted.map_err(to_s3_error)?;
        Ok(S3Response::new(AbortMultipartUploadOutput::default()))
    }

    pub(crate) async fn multipart_parts(
        &self,
        request: S3Request<ListPartsInput>,
    ) -> HandlerResult<ListPartsOutput> {
        let input = &request.input;
        let expected = input.expected_bucket_owner.as_ref();
        let objects = self
            .objects_for_bucket(&request, &input.bucket, expected)
            .await?;
        let name = self.name(&objects, &input.bucket, &input.key).await?;
        let limit = page_size(input.max_parts)?;
        let after = input
            .part_number_marker
            .unwrap_or_default()
            .max(0)
            .cast_unsigned();
        let page = objects
            .list_parts(name, &input.upload_id, (after, limit))
            .await;
        let mut page = page.map_err(to_s3_error)?;
        if limit == 0 {
            page.parts_list.clear();
            page.is_truncated = None;
        }
        let part = |part: &ozone_client::wire::om::PartInfo| Part {
            e_tag: part.e_tag.clone().map(ETag::Strong),
            last_modified: Some(timestamp(part.modification_time)),
            part_number: i32::try_from(part.part_number).ok(),
            size: i64::try_from(part.size).ok(),
            ..with_checksum!(
                Part,
                part.checksum.as_ref().filter(|_| page.checksum.is_some())
            )
        };
        let more = page.is_truncated();
        let last = page.next_part_number_marker.filter(|_| more);
        Ok(S3Response::new(ListPartsOutput {
            abort_date: page.expiry.as_ref().map(|it| timestamp(it.time_ms)),
            abort_rule_id: page.expiry.as_ref().map(expiration::rule_id),
            bucket: Some(input.bucket.clone()),
            key: Some(input.key.clone()),
            upload_id: Some(input.upload_id.clone()),
            part_number_marker: Some(input.part_number_marker.unwrap_or_default()),
            next_part_number_marker: last.and_then(|last| i32::try_from(last).ok()),
            max_parts: i32::try_from(limit).ok(),
            is_truncated: Some(more),
            checksum_algorithm: page.checksum.as_ref().map(checksum::name_of),
            checksum_type: page.checksum.as_ref().map(checksum::type_of),
            parts: Some(page.parts_list.iter().map(part).collect()),
            initiator: Some(initiator(page.owner())),
            owner: Some(owner(page.key_owner.as_deref().unwrap_or(page.owner()))),
            storage_class: Some(storage_class::of_upload(&input.upload_id)),
            ..Default::default()
        }))
    }
}
