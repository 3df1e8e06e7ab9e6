//! Records when a connection moves bytes. On a full link, a whole message can take any time.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ozone_common::net::BoxStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The bytes that count as one step of a transfer. Keepalive pings need minutes for as many.
const STEP_BYTES: usize = 2 << 10;

/// The time of the latest event.
#[derive(Debug, Clone, Default)]
pub(crate) struct Activity(Arc<Mutex<Option<Instant>>>);

impl Activity {
    pub(crate) fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(crate) fn latest(&self) -> Option<Instant> {
        *self.0.lock()
    }
}

/// A connection that records the bytes that its peer sends or takes.
pub(crate) struct Observed {
    stream: BoxStream,
    server: Activity,
    transfer: Activity,
    /// Bytes since the last step of `transfer`.
    bytes: usize,
    is_full: bool,
}

impl Observed {
    /// `server` records every byte, and `transfer` each step.
    pub(crate) fn new(stream: BoxStream, server: Activity, transfer: Activity) -> Self {
        Self {
            stream,
            server,
            transfer,
            bytes: 0,
            is_full: false,
        }
    }

    fn count(&mut self, bytes: usize) {
        if bytes > 0 {
            self.server.record();
        }
        self.bytes += bytes;
        if self.bytes >= STEP_BYTES {
            self.bytes = 0;
            self.transfer.record();
        }
    }

    /// A socket accepts bytes even if its peer is gone. Only new room in a full socket shows that the peer takes them.
    fn count_write(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let was_full = std::mem::replace(&mut self.is_full, written.is_pending());
        if was_full && let Poll::Ready(Ok(bytes)) = written {
            self.count(bytes);
        }
        written
    }
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.count(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, data);
        self.count_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.count_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn neither_buffered_writes_nor_pings_are_a_transfer() {
        let (near, mut far) = duplex(STEP_BYTES);
        let (server, transfer) = (Activity::default(), Activity::default());
        let mut near = Observed::new(Box::new(near), server.clone(), transfer.clone());
        near.write_all(&[0; STEP_BYTES]).await.unwrap();
        assert_eq!(server.latest(), None);
        far.write_u64(1).await.unwrap();
        near.read_u64().await.unwrap();
        assert!(server.latest().is_some() && transfer.latest().is_none());
        let mut taken = [0; STEP_BYTES];
        tokio::try_join!(near.write_all(&[0; STEP_BYTES]), far.read_exact(&mut taken)).unwrap();
        assert!(transfer.latest().is_some());
    }
}
