//! Streams an upload to the datanodes and verifies every digest that the client sent. A truncated or mismatching body
//! is never committed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use http::HeaderMap;
use ozone_client::objects::Upload;
use ozone_client::proto::ObjectChecksum;
use ozone_client::proto::object_checksum::Algorithm;
use ozone_gateway::{BODY_TIMEOUT, UploadReservation};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3ErrorCode, S3Result, TrailingHeaders, s3_error};
use tokio::task::JoinHandle;

use crate::body::checksum::{self, Hasher};
use crate::error::{error_with_message, slow_down, to_s3_error};

/// Bytes that justify the switch to another thread for their digests.
const HASH_BATCH: usize = 512 << 10;
/// Maximum number of pieces in a batch. Even a tiny one can keep a whole receive buffer in memory.
const HASH_PIECES: usize = 128;

/// The length and digests that the client declared for a body.
#[derive(Default)]
pub(crate) struct Declared {
    /// In bytes.
    pub(crate) length: Option<u64>,
    md5: Option<[u8; 16]>,
    /// The checksum in a header.
    checksum: Option<(Algorithm, String)>,
    /// The checksum that a trailer must have.
    pub(crate) announced: Option<Algorithm>,
    /// The checksum to store, if it is not the one that the client sends.
    pub(crate) algorithm: Option<Algorithm>,
    trailers: Option<TrailingHeaders>,
}

/// The digests computed from a received body.
pub(crate) struct Received {
    /// The MD5 in hexadecimal.
    pub(crate) etag: String,
    pub(crate) checksum: Option<ObjectChecksum>,
}

impl Declared {
    /// Reads only `Content-MD5`. Fails if it is malformed.
    pub(crate) fn md5_of(headers: &HeaderMap) -> S3Result<Self> {
        let md5 = headers
            .get("content-md5")
            .map(|text| parse_md5(text.as_bytes()));
        Ok(Self {
            md5: md5.transpose()?,
            ..Self::default()
        })
    }

    /// Also reads the checksum header.
    pub(crate) fn of_document(headers: &HeaderMap) -> S3Result<Self> {
        Ok(Self {
            checksum: checksum::declared(headers)?,
            ..Self::md5_of(headers)?
        })
    }

    /// Also reads the length, and expects the announced trailer.
    pub(crate) fn of_upload(
        headers: &HeaderMap,
        trailers: Option<TrailingHeaders>,
    ) -> S3Result<Self> {
        let text = |name: &str| headers.get(name)?.to_str().ok();
        let announced = text("x-amz-trailer")
            .unwrap_or_default()
            .to_ascii_lowercase();
        let announced = announced
            .split(',')
            .find_map(|name| checksum::of_header(name.trim()));
        let declared = Self::of_document(headers)?;
        let sends_none = announced.is_none() && declared.checksum.is_none();
        Ok(Self {
            length: text("content-length").and_then(|length| length.parse().ok()),
            announced,
            algorithm: sends_none
                .then(|| checksum::requested(headers).unwrap_or(checksum::DEFAULT)),
            trailers,
            ..declared
        })
    }

    /// Whether the client sends a checksum, in a header or a trailer.
    pub(crate) fn has_checksum(&self) -> bool {
        self.announced.is_some() || self.checksum.is_some()
    }

    pub(crate) fn has_digest(&self) -> bool {
        self.md5.is_some() || self.checksum.is_some()
    }

    /// Returns the trailing checksum. Fails if an announced one is missing.
    fn trailer(&self) -> S3Result<Option<(Algorithm, String)>> {
        let trailers = self
            .trailers
            .as_ref()
            .and_then(TrailingHeaders::take)
            .unwrap_or_default();
        let mut names = trailers
            .keys()
            .filter_map(|name| name.as_str().strip_prefix(checksum::PREFIX));
        if let Some(name) = names.find(|name| checksum::algorithm(name).is_none()) {
            let message = format!("the checksum {name:?} is not implemented");
            return Err(error_with_message(S3ErrorCode::NotImplemented, message));
        }
        let sent = checksum::declared(&trailers)?;
        match self.announced {
            Some(announced) if sent.as_ref().is_none_or(|(it, _)| *it != announced) => {
                let name = checksum::header(announced);
                let message = format!("the trailer {name} was announced but not sent");
                Err(error_with_message(S3ErrorCode::InvalidRequest, message))
            }
            _ => Ok(sent),
        }
    }
}

/// Running digests of a body.
pub(crate) struct Digests {
    declared: Declared,
    md5: Md5,
    /// The first one is stored.
    checksums: Vec<Hasher>,
}

impl Digests {
    /// Starts MD5 and every checksum that the client declared.
    pub(crate) fn new(declared: Declared) -> Self {
        let in_header = declared.checksum.as_ref().map(|(algorithm, _)| *algorithm);
        let mut algorithms: Vec<_> = [declared.algorithm, in_header, declared.announced]
            .into_iter()
            .flatten()
            .collect();
        algorithms.dedup();
        Self {
            declared,
            md5: Md5::new(),
            checksums: algorithms.into_iter().map(Hasher::new).collect(),
        }
    }

    pub(crate) fn update(&mut self, data: &[u8]) {
        self.md5.update(data);
        for hasher in &mut self.checksums {
            hasher.update(data);
        }
    }

    /// Finishes the digests. Fails with `BadDigest` if one differs from its declared value.
    pub(crate) fn verify(self) -> S3Result<Received> {
        let digest = self.md5.finalize();
        if self.declared.md5.is_some_and(|md5| md5 != digest) {
            return Err(s3_error!(
                BadDigest,
                "The Content-MD5 you specified did not match what we received"
            ));
        }
        let computed: Vec<_> = self.checksums.into_iter().map(Hasher::finish).collect();
        for sent in self
            .declared
            .trailer()?
            .iter()
            .chain(&self.declared.checksum)
        {
            if !computed.iter().any(|it| checksum::matches(it, sent)) {
                return Err(checksum::mismatch(sent.0));
            }
        }
        Ok(Received {
            etag: hex::encode(digest),
            checksum: computed.into_iter().next(),
        })
    }
}

/// Hashes a body on a blocking thread while the request receives and sends its next bytes.
struct ConcurrentDigests {
    state: HashState,
    waiting: Vec<Bytes>,
    waiting_bytes: usize,
}

enum HashState {
    Idle(Box<Digests>),
    /// With the bytes of the batch.
    Busy(JoinHandle<Box<Digests>>, usize),
}

impl HashState {
    async fn join(self) -> S3Result<Box<Digests>> {
        match self {
            Self::Idle(digests) => Ok(digests),
            Self::Busy(job, _) => job.await.map_err(|error| s3_error!(error, InternalError)),
        }
    }
}

impl ConcurrentDigests {
    fn new(state: HashState) -> Self {
        Self {
            state,
            waiting: Vec::new(),
            waiting_bytes: 0,
        }
    }

    /// Returns the number of bytes that are kept for hashing: the newest ones, of at most two batches.
    fn pending(&self) -> usize {
        match self.state {
            HashState::Idle(_) => self.waiting_bytes,
            HashState::Busy(_, bytes) => self.waiting_bytes + bytes,
        }
    }

    /// Waits for the previous batch if `data` completes another.
    async fn push(mut self, data: Bytes) -> S3Result<Self> {
        self.waiting_bytes += data.len();
        self.waiting.push(data);
        if self.waiting_bytes < HASH_BATCH && self.waiting.len() < HASH_PIECES {
            return Ok(self);
        }
        let (mut digests, batch) = (self.state.join().await?, self.waiting);
        let job = tokio::task::spawn_blocking(move || {
            batch.iter().for_each(|data| digests.update(data));
            digests
        });
        Ok(Self::new(HashState::Busy(job, self.waiting_bytes)))
    }

    /// Hashes the rest in place, so a small body needs no other thread.
    async fn drain(self) -> S3Result<Box<Digests>> {
        let mut digests = self.state.join().await?;
        self.waiting.iter().for_each(|data| digests.update(data));
        Ok(digests)
    }
}

/// Writes `body` to `upload` and verifies its length and digests. `reservation` accounts for the buffered bytes, and applies
/// backpressure when memory is exhausted.
pub(crate) async fn receive(
    body: Option<StreamingBlob>,
    declared: Declared,
    upload: &mut Upload,
    reservation: &mut UploadReservation,
) -> S3Result<Received> {
    let length = declared.length;
    upload
        .prepare(length.unwrap_or_default())
        .await
        .map_err(to_s3_error)?;
    let mut digests = ConcurrentDigests::new(HashState::Idle(Box::new(Digests::new(declared))));
    let mut body = body.unwrap_or_else(empty);
    loop {
        let next = tokio::time::timeout(BODY_TIMEOUT, body.next());
        let Some(next) = reservation.unless_recalled(next).await else {
            digests = ConcurrentDigests::new(HashState::Idle(digests.drain().await?));
            upload.drain().await.map_err(to_s3_error)?;
            reservation.flushed(upload.pending());
            continue;
        };
        let next =
            next.map_err(|_| s3_error!(RequestTimeout, "timed out reading the request body"))?;
        let Some(data) = next else { break };
        let data = data.map_err(stream_error)?;
        if !reservation.resize(upload.pending() + digests.pending() + data.len()) {
            digests = ConcurrentDigests::new(HashState::Idle(digests.drain().await?));
            upload.drain().await.map_err(to_s3_error)?;
            reservation
                .wait(upload.pending() + data.len())
                .await
                .map_err(slow_down)?;
        }
        digests = digests.push(data.clone()).await?;
        upload.write(data).await.map_err(to_s3_error)?;
        reservation.resize(upload.pending() + digests.pending());
    }
    if let Some(length) = length.filter(|length| *length != upload.size()) {
        let message = format!(
            "expected a body of {length} bytes, received {}",
            upload.size()
        );
        return Err(error_with_message(S3ErrorCode::IncompleteBody, message));
    }
    digests.drain().await?.verify()
}

fn empty() -> StreamingBlob {
    StreamingBlob::wrap(futures::stream::empty::<Result<Bytes, std::io::Error>>())
}

fn parse_md5(text: &[u8]) -> S3Result<[u8; 16]> {
    let bytes = STANDARD.decode(text).ok();
    let bytes = bytes.and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
    bytes.ok_or_else(|| s3_error!(InvalidDigest, "The Content-MD5 you specified is not valid"))
}

pub(super) fn payload_mismatch() -> S3Error {
    let message = "The provided 'x-amz-content-sha256' header does not match the computed hash.";
    crate::error::custom(
        "XAmzContentSHA256Mismatch",
        http::StatusCode::BAD_REQUEST,
        message.into(),
    )
}

/// Maps a body stream error to an S3 error. Matches on the text because `s3s` wraps the errors of our own streams.
pub(crate) fn stream_error(error: s3s::StdError) -> S3Error {
    let text = match error.downcast::<S3Error>() {
        Ok(refusal) => return *refusal,
        Err(error) => error.to_string(),
    };
    let code = match &text {
        text if text.contains("Sha256Mismatch") => return payload_mismatch(),
        text if text.contains("SignatureMismatch") => S3ErrorCode::SignatureDoesNotMatch,
        text if text.contains("FormatError") || text.contains("TooLarge") => {
            S3ErrorCode::InvalidRequest
        }
        _ => S3ErrorCode::IncompleteBody,
    };
    error_with_message(code, format!("the body could not be read: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn concurrent_digests_keep_the_order_and_hold_at_most_two_batches() {
        let body: Bytes = (0..5 * HASH_BATCH + 3).map(|n| (n % 251) as u8).collect();
        for step in [1000, HASH_BATCH, HASH_BATCH + 1] {
            let fresh = Box::new(Digests::new(Declared::default()));
            let mut digests = ConcurrentDigests::new(HashState::Idle(fresh));
            for piece in body.chunks(step) {
                digests = digests.push(body.slice_ref(piece)).await.unwrap();
                assert!(digests.pending() < 2 * HASH_BATCH + step);
                assert!(digests.waiting.len() < HASH_PIECES);
            }
            let received = digests.drain().await.unwrap().verify().unwrap();
            assert_eq!(received.etag, hex::encode(Md5::checksum(&body)));
        }
    }
}
