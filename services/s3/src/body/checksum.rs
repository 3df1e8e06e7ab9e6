//! The checksums of S3 (`x-amz-checksum-*`): their algorithms, their text, and their combination over parts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc_fast::CrcAlgorithm;
use http::HeaderMap;
use ozone_client::proto::ObjectChecksum;
use ozone_client::proto::object_checksum::Algorithm;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Sha1, Sha256};
use s3s::dto::{ChecksumAlgorithm, ChecksumType};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::error::error_with_message;

/// The prefix of checksum header names.
pub(crate) const PREFIX: &str = "x-amz-checksum-";
/// The checksum of an upload that names none, as at Amazon.
pub(crate) const DEFAULT: Algorithm = Algorithm::Crc64nvme;
/// Maximum bytes of part digests in a key, which every lookup transfers. 10,000 parts with CRC32 fit.
const MAX_PART_DIGESTS: usize = 40_000;

/// Parses the name of an algorithm, in any case.
pub(crate) fn algorithm(name: &str) -> Option<Algorithm> {
    Algorithm::from_str_name(&name.trim().to_ascii_uppercase())
}

/// Returns the algorithm whose value a header or trailer of this name holds.
pub(crate) fn of_header(name: &str) -> Option<Algorithm> {
    algorithm(name.strip_prefix(PREFIX)?)
}

pub(crate) fn header(algorithm: Algorithm) -> String {
    format!("{PREFIX}{}", algorithm.as_str_name().to_ascii_lowercase())
}

/// Returns the algorithm that a request asks the server to compute.
pub(crate) fn requested(headers: &HeaderMap) -> Option<Algorithm> {
    ["x-amz-checksum-algorithm", "x-amz-sdk-checksum-algorithm"]
        .into_iter()
        .find_map(|name| algorithm(headers.get(name)?.to_str().ok()?))
}

/// Returns the checksum among headers or trailers. Fails if there are several.
pub(crate) fn declared(headers: &HeaderMap) -> S3Result<Option<(Algorithm, String)>> {
    let mut found = headers
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(name, value)| {
            Some((
                of_header(name.as_str())?,
                String::from_utf8_lossy(value.as_bytes()).into_owned(),
            ))
        });
    let first = found.next();
    match found.all(|other| Some(&other) == first.as_ref()) {
        true => Ok(first),
        false => Err(s3_error!(
            InvalidRequest,
            "A request can have only one x-amz-checksum- value"
        )),
    }
}

/// Refuses a part with several checksums, a malformed one, or one that lacks the algorithm `of_upload`. `announced` is
/// that of its trailer.
pub(crate) fn check_part(
    headers: &HeaderMap,
    announced: Option<Algorithm>,
    of_upload: Option<Algorithm>,
) -> S3Result<()> {
    let refuse = |message| Err(error_with_message(S3ErrorCode::InvalidRequest, message));
    let mut sent = announced;
    for (name, value) in headers {
        let Some(algorithm) = of_header(name.as_str()) else {
            continue;
        };
        if sent.replace(algorithm).is_some_and(|it| it != algorithm) {
            return refuse("A part can have only one x-amz-checksum- value".to_owned());
        }
        let length = Hasher::new(algorithm).finish().digest.len();
        if !STANDARD.decode(value).is_ok_and(|it| it.len() == length) {
            return refuse(format!(
                "The value of {name} is invalid: send {length} bytes in Base64"
            ));
        }
    }
    match (sent.or(requested(headers)), of_upload) {
        (Some(sent), Some(wanted)) if sent != wanted => refuse(format!(
            "The part has the checksum {}, but its upload was created with {}",
            sent.as_str_name(),
            wanted.as_str_name()
        )),
        _ => Ok(()),
    }
}

pub(crate) fn mismatch(algorithm: Algorithm) -> S3Error {
    let name = algorithm.as_str_name();
    error_with_message(
        S3ErrorCode::BadDigest,
        format!("The {name} you specified did not match what we received"),
    )
}

/// Returns the value in responses. A composite one ends with the number of parts.
pub(crate) fn text(checksum: &ObjectChecksum) -> String {
    let digest = STANDARD.encode(&checksum.digest);
    match checksum.composite {
        true => format!("{digest}-{}", checksum.part_count),
        false => digest,
    }
}

/// Whether a client's value equals `checksum`. Some clients omit the number of parts.
pub(crate) fn matches(checksum: &ObjectChecksum, (algorithm, value): &(Algorithm, String)) -> bool {
    checksum.algorithm() == *algorithm
        && (*value == STANDARD.encode(&checksum.digest) || *value == text(checksum))
}

pub(crate) fn type_of(checksum: &ObjectChecksum) -> ChecksumType {
    ChecksumType::from_static(match checksum.composite {
        true => ChecksumType::COMPOSITE,
        false => ChecksumType::FULL_OBJECT,
    })
}

pub(crate) fn name_of(checksum: &ObjectChecksum) -> ChecksumAlgorithm {
    ChecksumAlgorithm::from_static(checksum.algorithm().as_str_name())
}

/// Returns the checksum of a part, numbered from 1, if the key has kept it.
pub(crate) fn of_part(checksum: &ObjectChecksum, number: u32) -> Option<ObjectChecksum> {
    let mut digests = checksum.part_digests.chunks(checksum.digest.len().max(1));
    let digest = digests.nth(number.checked_sub(1)? as usize)?;
    Some(with_digest(checksum.algorithm(), digest))
}

fn with_digest(algorithm: Algorithm, digest: &[u8]) -> ObjectChecksum {
    ObjectChecksum {
        algorithm: algorithm.into(),
        digest: digest.to_vec().into(),
        ..Default::default()
    }
}

/// Returns the polynomial and the bytes of a CRC.
pub(crate) fn crc(algorithm: Algorithm) -> Option<(CrcAlgorithm, usize)> {
    match algorithm {
        Algorithm::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
        Algorithm::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
        Algorithm::Crc64nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
        Algorithm::Sha1 | Algorithm::Sha256 => None,
    }
}

/// Derives a checksum with the algorithm and type of `kind` from the digests and sizes of the parts.
pub(crate) fn combine(kind: &ObjectChecksum, parts: &[(bytes::Bytes, u64)]) -> ObjectChecksum {
    let digests: Vec<u8> = parts
        .iter()
        .flat_map(|(digest, _)| digest.iter().copied())
        .collect();
    let mut whole =
        if let Some((polynomial, bytes)) = crc(kind.algorithm()).filter(|_| !kind.composite) {
            let sum = parts.iter().fold(0, |sum, (digest, size)| {
                let part = digest
                    .iter()
                    .fold(0, |value: u64, byte| (value << 8) | u64::from(*byte));
                crc_fast::checksum_combine(polynomial, sum, part, *size)
            });
            with_digest(kind.algorithm(), &sum.to_be_bytes()[8 - bytes..])
        } else {
            let mut hasher = Hasher::new(kind.algorithm());
            hasher.update(&digests);
            ObjectChecksum {
                composite: true,
                ..hasher.finish()
            }
        };
    whole.part_count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
    if digests.len() <= MAX_PART_DIGESTS {
        whole.part_digests = digests.into();
    }
    whole
}

/// A running checksum.
pub(crate) enum Hasher {
    Crc32(Crc32),
    Crc32c(Crc32c),
    Crc64(Crc64Nvme),
    Sha1(Sha1),
    Sha256(Sha256),
}

impl Hasher {
    pub(crate) fn new(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::Crc32 => Self::Crc32(Crc32::new()),
            Algorithm::Crc32c => Self::Crc32c(Crc32c::new()),
            Algorithm::Crc64nvme => Self::Crc64(Crc64Nvme::new()),
            Algorithm::Sha1 => Self::Sha1(Sha1::new()),
            Algorithm::Sha256 => Self::Sha256(Sha256::new()),
        }
    }

    pub(crate) fn update(&mut self, data: &[u8]) {
        match self {
            Self::Crc32(state) => state.update(data),
            Self::Crc32c(state) => state.update(data),
            Self::Crc64(state) => state.update(data),
            Self::Sha1(state) => state.update(data),
            Self::Sha256(state) => state.update(data),
        }
    }

    pub(crate) fn finish(self) -> ObjectChecksum {
        match self {
            Self::Crc32(state) => with_digest(Algorithm::Crc32, &state.finalize()),
            Self::Crc32c(state) => with_digest(Algorithm::Crc32c, &state.finalize()),
            Self::Crc64(state) => with_digest(Algorithm::Crc64nvme, &state.finalize()),
            Self::Sha1(state) => with_digest(Algorithm::Sha1, &state.finalize()),
            Self::Sha256(state) => with_digest(Algorithm::Sha256, &state.finalize()),
        }
    }
}

/// Returns a default `$output` with the value of an `Option<&ObjectChecksum>` in the field of its algorithm.
macro_rules! with_checksum {
    ($output:ident, $checksum:expr) => {{
        use ozone_client::proto::object_checksum::Algorithm;
        let checksum: Option<&ozone_client::proto::ObjectChecksum> = $checksum;
        let value = |algorithm: Algorithm| {
            let checksum = checksum.filter(|it| it.algorithm() == algorithm);
            checksum.map($crate::body::checksum::text)
        };
        $output {
            checksum_crc32: value(Algorithm::Crc32),
            checksum_crc32c: value(Algorithm::Crc32c),
            checksum_crc64nvme: value(Algorithm::Crc64nvme),
            checksum_sha1: value(Algorithm::Sha1),
            checksum_sha256: value(Algorithm::Sha256),
            ..Default::default()
        }
    }};
}
pub(crate) use with_checksum;

#[cfg(test)]
mod tests {
    use super::*;

    fn of(algorithm: Algorithm, data: &str) -> ObjectChecksum {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(data.as_bytes());
        hasher.finish()
    }

    #[test]
    fn the_crcs_of_parts_combine_to_that_of_the_content() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64nvme] {
            let parts =
                ["first", "second", ""].map(|it| (of(algorithm, it).digest, it.len() as u64));
            let whole = combine(&of(algorithm, ""), &parts);
            assert_eq!(whole.digest, of(algorithm, "firstsecond").digest);
            assert_eq!(of_part(&whole, 2), Some(of(algorithm, "second")));
            assert_eq!(of_part(&whole, 4), None);
        }
    }

    #[test]
    fn a_key_drops_too_many_part_digests() {
        let part = of(Algorithm::Sha256, "a");
        let whole = combine(&part, &vec![(part.digest.clone(), 1); 1251]);
        assert!(text(&whole).ends_with("=-1251"));
        assert_eq!(of_part(&whole, 1), None);
    }
}
