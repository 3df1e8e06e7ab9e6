//! Checks content against the checksum or the ETag of its source.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc_fast::CrcAlgorithm;
use http::HeaderMap;
use md5::Md5;
use ozone_client::proto::ObjectChecksum;
use ozone_client::proto::object_checksum::Algorithm;
use sha1::Sha1;
use sha2::{Digest, Sha256};

use super::objects::text;

/// The most parts of an upload in S3.
const MAX_PARTS: usize = 10_000;

/// Returns the number of parts that the ETag of a multipart upload ends with.
pub(super) fn part_count(e_tag: &str) -> Option<usize> {
    let count = e_tag.rsplit_once('-')?.1.parse().ok();
    count.filter(|it| (1..=MAX_PARTS).contains(it))
}

/// Returns the checksum among the headers of an object with so many `parts`.
pub(super) fn checksum(
    headers: &HeaderMap,
    parts: Option<usize>,
    is_minio: bool,
) -> Option<ObjectChecksum> {
    use Algorithm::{Crc32, Crc32c, Crc64nvme, Sha1, Sha256};
    [Crc32, Crc32c, Crc64nvme, Sha1, Sha256]
        .into_iter()
        .find_map(|algorithm| {
            let name = format!(
                "x-amz-checksum-{}",
                algorithm.as_str_name().to_ascii_lowercase()
            );
            let value = text(headers, &name)?;
            let composite = match text(headers, "x-amz-checksum-type") {
                Some(kind) => kind == "COMPOSITE",
                // MinIO marks a composite checksum only by the number of parts, and Garage not at all.
                None if is_minio => value.contains('-'),
                None => algorithm != Crc64nvme,
            };
            Some(ObjectChecksum {
                algorithm: algorithm.into(),
                digest: STANDARD.decode(value.split('-').next()?).ok()?.into(),
                composite: composite && parts.is_some(),
                part_count: parts.unwrap_or(0) as u32,
                ..Default::default()
            })
        })
}

#[derive(Clone)]
enum Hasher {
    Md5(Md5),
    Sha1(Sha1),
    Sha256(Sha256),
    /// With the bytes of its value.
    Crc(Box<crc_fast::Digest>, usize),
}

impl Hasher {
    fn new(algorithm: Algorithm) -> Self {
        let crc = |polynomial, bytes| Self::Crc(crc_fast::Digest::new(polynomial).into(), bytes);
        match algorithm {
            Algorithm::Crc32 => crc(CrcAlgorithm::Crc32IsoHdlc, 4),
            Algorithm::Crc32c => crc(CrcAlgorithm::Crc32Iscsi, 4),
            Algorithm::Crc64nvme => crc(CrcAlgorithm::Crc64Nvme, 8),
            Algorithm::Sha1 => Self::Sha1(Sha1::new()),
            Algorithm::Sha256 => Self::Sha256(Sha256::new()),
        }
    }

    fn update(&mut self, data: &[u8]) {
        match self {
            Self::Md5(it) => Digest::update(it, data),
            Self::Sha1(it) => Digest::update(it, data),
            Self::Sha256(it) => Digest::update(it, data),
            Self::Crc(it, _) => crc_fast::Digest::update(it, data),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Self::Md5(it) => it.finalize().to_vec(),
            Self::Sha1(it) => it.finalize().to_vec(),
            Self::Sha256(it) => it.finalize().to_vec(),
            Self::Crc(it, bytes) => {
                crc_fast::Digest::finalize(&it).to_be_bytes()[8 - bytes..].to_vec()
            }
        }
    }
}

/// The running comparison of one object with its digest.
pub(super) struct Verifier {
    pub(super) name: &'static str,
    expected: Vec<u8>,
    empty: Hasher,
    whole: Hasher,
    /// If `whole` takes the digests of parts: the current part, and the missing bytes of each part from the last to that one.
    parts: Option<(Hasher, Vec<u64>)>,
}

impl Verifier {
    /// Returns `None` if the source gives no usable digest. `e_tag` must be empty if encryption has made it up.
    pub(super) fn new(
        checksum: Option<&ObjectChecksum>,
        e_tag: &str,
        sizes: Option<&[u64]>,
    ) -> Option<Self> {
        let by_checksum = checksum.and_then(|it| {
            let (name, hasher) = (it.algorithm().as_str_name(), Hasher::new(it.algorithm()));
            Self::with(
                name,
                hasher,
                it.digest.to_vec(),
                it.composite.then_some(sizes),
            )
        });
        by_checksum.or_else(|| {
            let (digits, sizes) = match part_count(e_tag) {
                Some(_) => (e_tag.rsplit_once('-')?.0, Some(sizes)),
                None => (e_tag, None),
            };
            let md5 = hex::decode(digits).ok().filter(|it| it.len() == 16)?;
            Self::with("ETag", Hasher::Md5(Md5::new()), md5, sizes)
        })
    }

    /// `parts` is set for a digest of the parts' digests, and then has their sizes if they are known.
    fn with(
        name: &'static str,
        empty: Hasher,
        expected: Vec<u8>,
        parts: Option<Option<&[u64]>>,
    ) -> Option<Self> {
        let parts = match parts {
            Some(sizes) => Some((empty.clone(), sizes?.iter().rev().copied().collect())),
            None => None,
        };
        Some(Self {
            name,
            expected,
            whole: empty.clone(),
            empty,
            parts,
        })
    }

    pub(super) fn update(&mut self, mut data: &[u8]) {
        let Some((part, missing)) = &mut self.parts else {
            return self.whole.update(data);
        };
        while let Some(left) = missing.last_mut() {
            let (head, rest) = data.split_at((*left).min(data.len() as u64) as usize);
            part.update(head);
            (*left, data) = (*left - head.len() as u64, rest);
            if *left > 0 {
                return;
            }
            missing.pop();
            self.whole
                .update(&std::mem::replace(part, self.empty.clone()).finish());
        }
    }

    pub(super) fn matches(&self) -> bool {
        self.whole.clone().finish() == self.expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_etag_of_an_upload_is_verified_by_its_parts_however_the_reads_fall() {
        let digests = [&b"abc"[..], b"defg", b""].map(|it| Md5::digest(it).to_vec());
        let e_tag = format!("{}-3", hex::encode(Md5::digest(digests.concat())));
        for (content, step, matches) in [
            (b"abcdefg", 1, true),
            (b"abcdefg", 5, true),
            (b"abcdefG", 7, false),
        ] {
            let mut verifier = Verifier::new(None, &e_tag, Some(&[3, 4, 0])).unwrap();
            content.chunks(step).for_each(|it| verifier.update(it));
            assert_eq!(verifier.matches(), matches);
        }
        assert!(Verifier::new(None, &e_tag, None).is_none());
    }
}
