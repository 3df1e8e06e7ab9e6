//! The whole-object ETag, size and checksum of a multipart upload, as CompleteMultipartUpload needs them.

use std::collections::HashMap;

use http::HeaderMap;
use ozone_client::Objects;
use ozone_client::objects::KeyName;
use ozone_client::proto::ObjectChecksum;
use ozone_client::proto::object_checksum::Algorithm;
use ozone_client::wire::encryption::FileEncryption;
use ozone_client::wire::om::{MultipartUploadListPartsResponse, PartInfo, Status};
use ozone_client::wire::settings::Expiry;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::{ChecksumType, CompleteMultipartUploadInput, CompletedPart};
use s3s::{S3ErrorCode, S3Request, S3Result, s3_error};

use crate::body::checksum;
use crate::error::{error_with_message, to_s3_error};
use crate::object::encryption::Sse;

/// Parts per OM request.
const PAGE_SIZE: u32 = 1000;

/// Returns the multipart ETag: the MD5 of the parts' digests, then a dash and the part count.
pub(crate) fn etag(parts: &[(u32, String)]) -> String {
    let mut digest = Md5::new();
    for (_, etag) in parts {
        digest.update(&hex::decode(etag).unwrap_or_else(|_| etag.as_bytes().to_vec()));
    }
    format!("{}-{}", hex::encode(digest.finalize()), parts.len())
}

/// Returns the checksum of a new upload, which has no digest yet. Fails if the algorithm has no such type.
pub(crate) fn checksum_kind(
    algorithm: Algorithm,
    requested: Option<&ChecksumType>,
) -> S3Result<ObjectChecksum> {
    let composite = match requested.map(ChecksumType::as_str) {
        None => algorithm != Algorithm::Crc64nvme,
        Some("COMPOSITE") if algorithm != Algorithm::Crc64nvme => true,
        Some("FULL_OBJECT") if checksum::crc(algorithm).is_some() => false,
        Some(other) => {
            let message = format!(
                "{} has no checksum of the type {other}",
                algorithm.as_str_name()
            );
            return Err(error_with_message(S3ErrorCode::InvalidRequest, message));
        }
    };
    Ok(ObjectChecksum {
        algorithm: algorithm.into(),
        composite,
        ..Default::default()
    })
}

/// Lists parts with the gateway's rights, because an uploader may lack that right. Leaves a missing upload to the write
/// that follows, which first checks the caller.
async fn page(
    objects: &Objects,
    name: KeyName<'_>,
    id: &str,
    range: (u32, u32),
) -> S3Result<Option<MultipartUploadListPartsResponse>> {
    match objects.as_process().list_parts(name, id, range).await {
        Err(error) if error.om_status() == Some(Status::NoSuchMultipartUploadError) => Ok(None),
        page => page.map(Some).map_err(to_s3_error),
    }
}

/// The options with which an upload was created.
#[derive(Default)]
pub(crate) struct Begun {
    pub(crate) algorithm: Option<Algorithm>,
    pub(crate) encryption: Option<FileEncryption>,
    pub(crate) expiry: Option<Expiry>,
}

impl Begun {
    /// Also checks the keys of a request, if it must have them.
    pub(crate) async fn load(
        objects: &Objects,
        name: KeyName<'_>,
        id: &str,
        sse: Option<&Sse>,
    ) -> S3Result<Self> {
        let Some(page) = page(objects, name, id, (0, 1)).await? else {
            return Ok(Self::default());
        };
        if let Some(sse) = sse {
            sse.check_part(page.encryption.as_ref())?;
        }
        Ok(Self {
            algorithm: page.checksum.map(|kind| kind.algorithm()),
            encryption: page.encryption,
            expiry: page.expiry,
        })
    }
}

/// Returns the checksum for the response to a repeated completion, if the key still has `etag`.
pub(crate) async fn completed_checksum(
    objects: &Objects,
    name: KeyName<'_>,
    etag: &str,
) -> Option<ObjectChecksum> {
    let info = objects.as_process().head_object(name).await.ok()?;
    info.unchanged_row()?
        .checksum
        .as_deref()
        .filter(|_| info.etag() == etag)
        .cloned()
}

/// The result of comparing a completion with its upload.
#[derive(Default)]
pub(crate) struct Verified {
    /// False if the OM decides alone, as for a repeated completion.
    pub(crate) is_known: bool,
    pub(crate) checksum: Option<ObjectChecksum>,
}

/// Compares a completion with the stored parts. `listed` has their numbers and ETags.
pub(crate) async fn verify(
    objects: &Objects,
    name: KeyName<'_>,
    request: &S3Request<CompleteMultipartUploadInput>,
    listed: &[(u32, String)],
) -> S3Result<Verified> {
    let id = &request.input.upload_id;
    let checksum = match Uploaded::load(objects, name, id, listed).await {
        Ok(None) => return Ok(Verified::default()),
        Ok(Some(uploaded)) => uploaded.verify(&request.input, &request.headers).await,
        Err(error) => Err(error),
    };
    if checksum.is_err() {
        // A mismatch would let any caller test guesses about the parts.
        objects
            .list_parts(name, id, (0, 1))
            .await
            .map_err(to_s3_error)?;
    }
    Ok(Verified {
        is_known: true,
        checksum: checksum?,
    })
}

/// The stored parts that a completion lists, in its order.
struct Uploaded {
    kind: Option<ObjectChecksum>,
    parts: Vec<PartInfo>,
}

impl Uploaded {
    /// Returns `None` where the OM decides alone: the list is out of order, or the upload has ended.
    async fn load(
        objects: &Objects,
        name: KeyName<'_>,
        id: &str,
        listed: &[(u32, String)],
    ) -> S3Result<Option<Self>> {
        if !listed.is_sorted_by(|a, b| a.0 < b.0) {
            return Ok(None);
        }
        let (mut after, mut stored) = (0, HashMap::new());
        let kind = loop {
            let Some(page) = page(objects, name, id, (after, PAGE_SIZE)).await? else {
                return Ok(None);
            };
            let next = page
                .next_part_number_marker
                .filter(|next| page.is_truncated() && *next > after);
            stored.extend(
                page.parts_list
                    .into_iter()
                    .map(|part| (part.part_number, part)),
            );
            match next {
                Some(next) => after = next,
                None => break page.checksum,
            }
        };
        let parts = listed.iter().map(|(number, etag)| {
            let part = stored
                .remove(number)
                .filter(|part| part.e_tag() == etag.as_str());
            part.ok_or_else(|| invalid_part(*number, "ETag"))
        });
        let parts = parts.collect::<S3Result<_>>()?;
        Ok(Some(Self { kind, parts }))
    }

    /// Checks the size and the checksums that the request declares, and returns the checksum of the object.
    async fn verify(
        &self,
        input: &CompleteMultipartUploadInput,
        headers: &HeaderMap,
    ) -> S3Result<Option<ObjectChecksum>> {
        let found: u64 = self.parts.iter().map(|part| part.size).sum();
        if let Some(size) = input
            .mpu_object_size
            .filter(|size| u64::try_from(*size) != Ok(found))
        {
            let message =
                format!("The parts total {found} bytes, but x-amz-mp-object-size is {size}");
            return Err(error_with_message(S3ErrorCode::InvalidRequest, message));
        }
        let listed = input
            .multipart_upload
            .as_ref()
            .and_then(|it| it.parts.as_deref());
        for (listed, stored) in listed.unwrap_or_default().iter().zip(&self.parts) {
            check_part(listed, stored)?;
        }
        let (declared, requested) = (checksum::declared(headers)?, input.checksum_type.as_ref());
        let kind = match (&self.kind, &declared) {
            (Some(kind), _) => kind.clone(),
            (None, Some((algorithm, _))) => checksum_kind(*algorithm, requested)?,
            (None, None) => {
                let whole = self
                    .combine(checksum_kind(checksum::DEFAULT, None)?)
                    .await?;
                // No client has asked for the digests of the parts, which every lookup would transfer.
                return Ok(whole.map(|whole| ObjectChecksum {
                    part_digests: bytes::Bytes::new(),
                    ..whole
                }));
            }
        };
        if requested.is_some_and(|it| *it != checksum::type_of(&kind)) {
            return Err(s3_error!(
                BadDigest,
                "The upload was created with another x-amz-checksum-type"
            ));
        }
        match (self.combine(kind).await?, declared) {
            (Some(whole), Some(declared)) if !checksum::matches(&whole, &declared) => {
                Err(checksum::mismatch(declared.0))
            }
            (None, Some(_)) => Err(s3_error!(
                InvalidRequest,
                "A part has no stored checksum of this algorithm: name it when you create the upload"
            )),
            (whole, _) => Ok(whole),
        }
    }

    /// Returns `None` if a part lacks the checksum. Combining 10,000 CRCs would stall an async thread.
    async fn combine(&self, kind: ObjectChecksum) -> S3Result<Option<ObjectChecksum>> {
        let digest = |part: &PartInfo| {
            let stored = part
                .checksum
                .as_ref()
                .filter(|it| it.algorithm == kind.algorithm)?;
            Some((stored.digest.clone(), part.size))
        };
        let parts: Option<Vec<_>> = self.parts.iter().map(digest).collect();
        let combined = tokio::task::spawn_blocking(move || {
            parts.map(|parts| checksum::combine(&kind, &parts))
        });
        combined
            .await
            .map_err(|error| s3_error!(error, InternalError))
    }
}

/// Refuses a checksum that `s3s` parses, but that no stored part has.
pub(crate) fn reject_other_checksums(listed: &CompletedPart) -> S3Result<()> {
    let others = [
        &listed.checksum_md5,
        &listed.checksum_sha512,
        &listed.checksum_xxhash3,
        &listed.checksum_xxhash64,
        &listed.checksum_xxhash128,
    ];
    match others.into_iter().any(Option::is_some) {
        true => Err(s3_error!(
            MalformedXML,
            "A part lists a checksum whose algorithm is not implemented"
        )),
        false => Ok(()),
    }
}

/// Compares the listed checksum with the stored one. The ETag alone identifies a part that lacks either.
fn check_part(listed: &CompletedPart, stored: &PartInfo) -> S3Result<()> {
    let Some(sum) = &stored.checksum else {
        return Ok(());
    };
    let values = [
        (Algorithm::Crc32, &listed.checksum_crc32),
        (Algorithm::Crc32c, &listed.checksum_crc32c),
        (Algorithm::Crc64nvme, &listed.checksum_crc64nvme),
        (Algorithm::Sha1, &listed.checksum_sha1),
        (Algorithm::Sha256, &listed.checksum_sha256),
    ];
    for (algorithm, value) in values {
        if let Some(value) = value.clone().filter(|it| !it.is_empty())
            && !checksum::matches(sum, &(algorithm, value))
        {
            return Err(invalid_part(stored.part_number, "checksum"));
        }
    }
    Ok(())
}

fn invalid_part(number: u32, field: &str) -> s3s::S3Error {
    let message = format!("Part {number} was not uploaded, or has a different {field}");
    error_with_message(S3ErrorCode::InvalidPart, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_etag_is_the_digest_of_the_part_digests() {
        // S3's ETag for two parts that both contain "a".
        let part = hex::encode(Md5::checksum(b"a"));
        let twice = [Md5::checksum(b"a"), Md5::checksum(b"a")].concat();
        let wanted = format!("{}-2", hex::encode(Md5::checksum(&twice)));
        assert_eq!(etag(&[(1, part.clone()), (2, part)]), wanted);
    }
}
