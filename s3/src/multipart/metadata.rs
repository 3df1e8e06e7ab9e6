//! The whole-object ETag, size and checksum of a multipart upload, as CompleteMultipartUpload needs them.

use std::collections::HashSet;

use ozone_client::Objects;
use ozone_client::objects::KeyName;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::CompleteMultipartUploadInput;
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::error::{error_with_message, to_s3_error};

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

/// Rejects whole-object checksums: verifying one would require reading all parts again.
pub(crate) fn reject_checksums(input: &CompleteMultipartUploadInput) -> S3Result<()> {
    let given = input.checksum_crc32.is_some()
        || input.checksum_crc32c.is_some()
        || input.checksum_crc64nvme.is_some()
        || input.checksum_sha1.is_some()
        || input.checksum_sha256.is_some();
    match given {
        false => Ok(()),
        true => Err(s3_error!(
            NotImplemented,
            "full-object checksums of multipart uploads are not implemented"
        )),
    }
}

/// Checks that the listed parts add up to `size` bytes (`x-amz-mp-object-size`).
pub(crate) async fn check_size(
    objects: &Objects,
    name: KeyName<'_>,
    id: &str,
    parts: &[(u32, String)],
    size: i64,
) -> S3Result<()> {
    let wanted: HashSet<u32> = parts.iter().map(|(number, _)| *number).collect();
    let (mut after, mut found) = (0, 0);
    loop {
        let page = objects.list_parts(name, id, (after, PAGE_SIZE));
        let page = page.await.map_err(to_s3_error)?;
        let listed = page.parts_list.iter();
        let listed = listed.filter(|part| wanted.contains(&part.part_number));
        found += listed.map(|part| part.size).sum::<u64>();
        let next = page.next_part_number_marker.unwrap_or(after);
        if !page.is_truncated() || next <= after {
            break;
        }
        after = next;
    }
    if u64::try_from(size) == Ok(found) {
        return Ok(());
    }
    let message = format!("The parts total {found} bytes, but x-amz-mp-object-size is {size}");
    Err(error_with_message(S3ErrorCode::InvalidRequest, message))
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
