//! Streams a byte range of an object to the client.

use std::ops::Range;

use bytes::Bytes;
use ozone_client::FileReader;
use ozone_common::request;
use s3s::dto::StreamingBlob;
use s3s::{Body, S3Result, s3_error};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::to_s3_error;
use crate::memory::{Memory, counted};

/// Bytes per read.
const PIECE_SIZE: u64 = 1 << 20;
/// Bytes per read when memory is short.
const SMALL_PIECE_SIZE: usize = 64 << 10;
/// Maximum number of pieces prefetched for the client.
const MAX_QUEUED_PIECES: usize = 2;

/// Returns the response body for `range`. The first piece is read before the response starts, so that an unreadable
/// object yields an error status instead of a truncated body. The rest is streamed through a bounded queue.
pub(crate) async fn content(
    reader: Option<FileReader>,
    range: Range<u64>,
    memory: Memory,
) -> S3Result<Body> {
    let Some(reader) = reader.filter(|_| !range.is_empty()) else {
        return Ok(Body::empty());
    };
    let first = piece(&reader, &range, &memory).await?;
    let read = first.len() as u64;
    if read == range.end - range.start {
        return Ok(Body::from(first));
    }
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_PIECES);
    let rest = range.start + read..range.end;
    tokio::spawn(request::carry(async move {
        let mut data = Ok(first);
        let mut rest = rest;
        loop {
            let failed = data.is_err();
            let sent = sender.send(data.map_err(std::io::Error::other)).await;
            // The send fails if the client has disconnected.
            if sent.is_err() || failed || rest.is_empty() {
                return;
            }
            data = piece(&reader, &rest, &memory).await;
            rest.start += data.as_ref().map_or(0, |data| data.len() as u64);
        }
    }));
    let rest = StreamingBlob::wrap(ReceiverStream::new(receiver));
    Ok(Body::from(rest))
}

async fn piece(reader: &FileReader, range: &Range<u64>, memory: &Memory) -> S3Result<Bytes> {
    debug_assert!(!range.is_empty(), "read of the empty range {range:?}");
    let wanted = usize::try_from(PIECE_SIZE.min(range.end - range.start)).unwrap_or(usize::MAX);
    let small = wanted.min(SMALL_PIECE_SIZE);
    let (length, permit) = match memory.piece(wanted) {
        Some(permit) => (wanted, permit),
        None => (small, memory.small_piece(small).await?),
    };
    let data = reader
        .read(range.start, length)
        .await
        .map_err(to_s3_error)?;
    let data = counted(data, permit);
    match data.is_empty() {
        // The object was truncated during the read.
        true => Err(s3_error!(
            InternalError,
            "the key changed while it was read"
        )),
        false => Ok(data),
    }
}
