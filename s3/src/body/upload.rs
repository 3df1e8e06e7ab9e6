//! Streams an upload to the datanodes and verifies every digest that the client sent. A truncated or mismatching body
//! is never committed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt;
use ozone_client::objects::Upload;
use ozone_common::gateway::{BODY_TIMEOUT, UploadReservation};
use s3s::checksum::ChecksumHasher;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Md5, Sha1, Sha256};
use s3s::dto::{Checksum, StreamingBlob};
use s3s::{S3Error, S3ErrorCode, S3Result, TrailingHeaders, s3_error};

use crate::error::{error_with_message, slow_down, to_s3_error};

/// The header that announces trailers.
const TRAILER: &str = "x-amz-trailer";
/// The prefix of checksum header names.
const CHECKSUM_PREFIX: &str = "x-amz-checksum-";

/// The length and digests that the client declared for a body.
#[derive(Default)]
pub(crate) struct Declared {
    /// In bytes.
    pub(crate) length: Option<u64>,
    /// Base64-encoded.
    pub(crate) md5: Option<String>,
    /// Checksums from headers.
    pub(crate) checksum: Checksum,
    /// The announced checksum trailer, or else the requested checksum algorithm.
    pub(crate) algorithm: Option<String>,
    pub(crate) trailers: Option<TrailingHeaders>,
}

/// The digests computed from a received body.
pub(crate) struct Received {
    /// The MD5 in hexadecimal.
    pub(crate) etag: String,
    /// The checksums that the client requested.
    pub(crate) checksum: Checksum,
}

/// Selects the field of a [`Checksum`] that corresponds to a checksum header.
type Field = fn(&mut Checksum) -> &mut Option<String>;
const FIELDS: [(&str, Field); 5] = [
    ("x-amz-checksum-crc32", |c| &mut c.checksum_crc32),
    ("x-amz-checksum-crc32c", |c| &mut c.checksum_crc32c),
    ("x-amz-checksum-crc64nvme", |c| &mut c.checksum_crc64nvme),
    ("x-amz-checksum-sha1", |c| &mut c.checksum_sha1),
    ("x-amz-checksum-sha256", |c| &mut c.checksum_sha256),
];

/// Returns the announced trailer names, in lower case.
pub(crate) fn announced(headers: &http::HeaderMap) -> Option<String> {
    let value = headers.get(TRAILER)?.to_str().ok()?;
    Some(value.trim().to_ascii_lowercase())
}

/// Whether `name` is a supported checksum algorithm.
pub(crate) fn is_algorithm(name: &str) -> bool {
    FIELDS
        .iter()
        .any(|(header, _)| header.strip_prefix(CHECKSUM_PREFIX) == Some(name))
}

impl Declared {
    /// Reads `Content-MD5` and the checksum headers.
    pub(crate) fn from_headers(headers: &http::HeaderMap) -> Self {
        let text = |name: &str| Some(headers.get(name)?.to_str().ok()?.to_owned());
        let mut declared = Self {
            md5: text("content-md5"),
            ..Self::default()
        };
        for (name, field) in FIELDS {
            *field(&mut declared.checksum) = text(name);
        }
        declared
    }

    /// Whether the client declared a checksum other than MD5.
    pub(crate) fn has_checksums(&mut self) -> bool {
        let checksum = &mut self.checksum;
        FIELDS.iter().any(|(_, field)| field(checksum).is_some())
    }
}

/// Running digests of a body.
pub(crate) struct Digests {
    md5: Md5,
    checksums: ChecksumHasher,
}

impl Digests {
    /// Starts MD5 and every checksum that the client declared.
    pub(crate) fn new(declared: &mut Declared) -> Self {
        Self {
            md5: Md5::new(),
            checksums: hasher(declared),
        }
    }

    pub(crate) fn update(&mut self, data: &[u8]) {
        self.md5.update(data);
        self.checksums.update(data);
    }

    /// Finishes the digests. Fails with `BadDigest` if one differs from its declared value.
    pub(crate) fn verify(self, declared: &mut Declared) -> S3Result<Received> {
        let md5 = declared.md5.take();
        let md5 = md5.map(|text| parse_md5(&text)).transpose()?;
        let digest = self.md5.finalize();
        if md5.is_some_and(|md5| md5 != digest) {
            return Err(s3_error!(
                BadDigest,
                "The Content-MD5 you specified did not match what we received"
            ));
        }
        let mut checksum = self.checksums.finalize();
        add_trailers(declared)?;
        check(&mut declared.checksum, &mut checksum)?;
        Ok(Received {
            etag: hex::encode(digest),
            checksum,
        })
    }
}

/// Writes `body` to `upload` and verifies its length and digests. `reservation` accounts for the buffered bytes, and applies
/// backpressure when memory is exhausted.
pub(crate) async fn receive(
    body: Option<StreamingBlob>,
    mut declared: Declared,
    upload: &mut Upload,
    reservation: &mut UploadReservation,
) -> S3Result<Received> {
    // Reject a malformed digest before writing any data.
    declared.md5.as_deref().map(parse_md5).transpose()?;
    let length = declared.length.unwrap_or_default();
    upload.prepare(length).await.map_err(to_s3_error)?;
    let mut digests = Digests::new(&mut declared);
    let mut body = body.unwrap_or_else(empty);
    loop {
        let next = tokio::time::timeout(BODY_TIMEOUT, body.next()).await;
        let next =
            next.map_err(|_| s3_error!(RequestTimeout, "timed out reading the request body"))?;
        let Some(data) = next else { break };
        let data = data.map_err(|error| stream_error(&*error))?;
        digests.update(&data);
        if !reservation.resize(upload.pending() + data.len()) {
            upload.drain().await.map_err(to_s3_error)?;
            reservation
                .wait(upload.pending() + data.len())
                .await
                .map_err(slow_down)?;
        }
        upload.write(data).await.map_err(to_s3_error)?;
        reservation.resize(upload.pending());
    }
    if declared
        .length
        .is_some_and(|length| length != upload.size())
    {
        let message = format!(
            "expected a body of {} bytes, received {}",
            declared.length.unwrap_or_default(),
            upload.size()
        );
        return Err(error_with_message(S3ErrorCode::IncompleteBody, message));
    }
    digests.verify(&mut declared)
}

fn empty() -> StreamingBlob {
    StreamingBlob::wrap(futures::stream::empty::<Result<bytes::Bytes, std::io::Error>>())
}

/// Creates a hasher for the checksums that the client declared or requested.
fn hasher(declared: &mut Declared) -> ChecksumHasher {
    let algorithm = declared.algorithm.clone().unwrap_or_default();
    let algorithm = algorithm.trim_start_matches(CHECKSUM_PREFIX).to_owned();
    let mut wanted = |name: &str| {
        let field = FIELDS
            .iter()
            .find(|(header, _)| header.ends_with(&format!("-{name}")));
        let declared = field.is_some_and(|(_, field)| field(&mut declared.checksum).is_some());
        declared || algorithm.eq_ignore_ascii_case(name)
    };
    ChecksumHasher {
        crc32: wanted("crc32").then(Crc32::new),
        crc32c: wanted("crc32c").then(Crc32c::new),
        sha1: wanted("sha1").then(Sha1::new),
        sha256: wanted("sha256").then(Sha256::new),
        crc64nvme: wanted("crc64nvme").then(Crc64Nvme::new),
    }
}

/// Adds the trailing checksums to `declared`. Fails if an announced trailer is missing.
fn add_trailers(declared: &mut Declared) -> S3Result<()> {
    let Some(trailers) = declared
        .trailers
        .take()
        .and_then(|trailers| trailers.take())
    else {
        return match &declared.algorithm {
            Some(name) if name.starts_with(CHECKSUM_PREFIX) => Err(missing_trailer(name)),
            _ => Ok(()),
        };
    };
    let names = trailers.keys().map(|name| name.as_str());
    let mut checksums = names.filter_map(|name| name.strip_prefix(CHECKSUM_PREFIX));
    if let Some(name) = checksums.find(|name| !is_algorithm(name)) {
        let message = format!("the checksum {name:?} is not implemented");
        return Err(error_with_message(S3ErrorCode::NotImplemented, message));
    }
    for (name, field) in FIELDS {
        if let Some(value) = trailers.get(name).and_then(|value| value.to_str().ok()) {
            *field(&mut declared.checksum) = Some(value.to_owned());
        }
    }
    let announced = declared.algorithm.clone().unwrap_or_default();
    match announced.starts_with(CHECKSUM_PREFIX) && !trailers.contains_key(&announced) {
        true => Err(missing_trailer(&announced)),
        false => Ok(()),
    }
}

fn missing_trailer(name: &str) -> S3Error {
    let message = format!("the trailer {name} was announced but not sent");
    error_with_message(S3ErrorCode::InvalidRequest, message)
}

fn check(declared: &mut Checksum, computed: &mut Checksum) -> S3Result<()> {
    for (name, field) in FIELDS {
        let Some(declared) = field(declared) else {
            continue;
        };
        if field(computed).as_ref() != Some(declared) {
            let algorithm = name.trim_start_matches(CHECKSUM_PREFIX).to_uppercase();
            let message = format!("The {algorithm} you specified did not match what we received");
            return Err(error_with_message(S3ErrorCode::BadDigest, message));
        }
    }
    Ok(())
}

fn parse_md5(text: &str) -> S3Result<[u8; 16]> {
    let bytes = STANDARD.decode(text).ok();
    let bytes = bytes.and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
    bytes.ok_or_else(|| s3_error!(InvalidDigest, "The Content-MD5 you specified is not valid"))
}

/// Maps a body stream error to an S3 error. Matches on the text because `s3s` does not export the error types.
fn stream_error(error: &(dyn std::error::Error + 'static)) -> S3Error {
    let text = error.to_string();
    let code = match &text {
        text if text.contains("Sha256Mismatch") => {
            return crate::error::custom(
                "XAmzContentSHA256Mismatch",
                http::StatusCode::BAD_REQUEST,
                "The provided 'x-amz-content-sha256' header does not match the computed hash."
                    .into(),
            );
        }
        text if text.contains("SignatureMismatch") => S3ErrorCode::SignatureDoesNotMatch,
        text if text.contains("FormatError") || text.contains("TooLarge") => {
            S3ErrorCode::InvalidRequest
        }
        _ => S3ErrorCode::IncompleteBody,
    };
    error_with_message(code, format!("the body could not be read: {text}"))
}
