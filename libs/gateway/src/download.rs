//! Streams a byte range of a file to the client, within the memory limit.

use std::fmt::Display;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::memory::{Memory, SMALL_PIECE_SIZE};
use ozone_admission::{Busy, counted};
use ozone_telemetry::request;

/// Bytes per read.
const PIECE_SIZE: u64 = 1 << 20;
/// Maximum number of pieces prefetched for the client.
const MAX_QUEUED_PIECES: usize = 2;

/// The body of a response.
pub enum Download {
    /// The whole range.
    Whole(Bytes),
    /// The pieces in order. An error is the last item.
    Streamed(mpsc::Receiver<io::Result<Bytes>>),
}

/// Why a piece is missing.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError<E> {
    /// The error of the reader.
    #[error("{0}")]
    Read(E),
    /// Other requests hold all memory.
    #[error(transparent)]
    Memory(#[from] Busy),
    /// The file was truncated during the read.
    #[error("the key changed while it was read")]
    Truncated,
}

impl Download {
    /// Reads the first piece with `read(offset, length)`, so that an unreadable file yields an error status instead of a
    /// truncated body. The rest follows through a bounded queue.
    pub async fn start<R, F, E>(
        read: R,
        range: Range<u64>,
        memory: Memory,
    ) -> Result<Self, DownloadError<E>>
    where
        R: Fn(u64, usize) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Bytes, E>> + Send + 'static,
        E: Display + Send + 'static,
    {
        if range.is_empty() {
            return Ok(Self::Whole(Bytes::new()));
        }
        let first = piece(&read, &range, &memory).await?;
        let mut rest = range.start + first.len() as u64..range.end;
        if rest.is_empty() {
            return Ok(Self::Whole(first));
        }
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_PIECES);
        tokio::spawn(request::carry(async move {
            let mut data: io::Result<Bytes> = Ok(first);
            loop {
                let failed = data.is_err();
                // The send fails if the client has disconnected.
                if sender.send(data).await.is_err() || failed || rest.is_empty() {
                    return;
                }
                let next = piece(&read, &rest, &memory).await;
                data = next.map_err(|error| io::Error::other(error.to_string()));
                rest.start += data.as_ref().map_or(0, |data| data.len() as u64);
            }
        }));
        Ok(Self::Streamed(receiver))
    }
}

async fn piece<R, F, E>(
    read: &R,
    range: &Range<u64>,
    memory: &Memory,
) -> Result<Bytes, DownloadError<E>>
where
    R: Fn(u64, usize) -> F,
    F: Future<Output = Result<Bytes, E>>,
{
    // The reader prefetches aligned pieces, and would have to copy any other.
    let wanted = match range.end - range.start {
        rest @ ..=PIECE_SIZE => rest,
        _ => PIECE_SIZE - range.start % PIECE_SIZE,
    } as usize;
    let small = wanted.min(SMALL_PIECE_SIZE);
    let (length, permit) = match memory.piece(wanted) {
        Some(permit) => (wanted, permit),
        None => (small, memory.small_piece(small).await?),
    };
    let data = read(range.start, length)
        .await
        .map_err(DownloadError::Read)?;
    if data.is_empty() {
        return Err(DownloadError::Truncated);
    }
    Ok(counted(data, permit))
}
