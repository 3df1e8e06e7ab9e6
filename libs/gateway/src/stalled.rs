//! Disconnects clients that have stopped reading while their user has no memory left for downloads.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::memory::Memory;
use super::slots::Slot;

/// How long a write may be blocked. Well below the time for which a request waits for memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A stream whose writes fail with `TimedOut` if they are blocked for [`STALL_TIMEOUT`] and memory is exhausted.
pub(super) struct StallGuard<S> {
    stream: S,
    memory: Memory,
    slot: Arc<Slot>,
    limit: Duration,
    blocked: Option<Pin<Box<Sleep>>>,
}

impl<S> StallGuard<S> {
    pub(super) fn new(stream: S, memory: Memory, slot: Arc<Slot>) -> Self {
        Self {
            stream,
            memory,
            slot,
            limit: STALL_TIMEOUT,
            blocked: None,
        }
    }

    fn watch<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if write.is_ready() {
            self.blocked = None;
            return write;
        }
        loop {
            let timer = self
                .blocked
                .get_or_insert_with(|| Box::pin(sleep(self.limit)));
            ready!(timer.as_mut().poll(cx));
            if self.memory.is_exhausted_for(&self.slot.user()) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.blocked = None;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for StallGuard<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for StallGuard<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let write = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.watch(cx, write)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let write = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.watch(cx, write)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS buffers a write, and blocks here instead.
        let flush = Pin::new(&mut self.stream).poll_flush(cx);
        self.watch(cx, flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::slots::Slots;

    #[tokio::test]
    async fn a_stalled_reader_is_disconnected_only_when_memory_is_exhausted() {
        let memory = Memory::new(8 << 10);
        let (stream, _reader) = tokio::io::duplex(1);
        let slot = Slots::default().open(std::net::Ipv4Addr::LOCALHOST.into());
        let mut guard = StallGuard::new(stream, memory.clone(), slot);
        guard.limit = Duration::from_millis(5);
        let write = tokio::time::timeout(10 * guard.limit, guard.write_all(b"ab"));
        assert!(write.await.is_err());
        let _all = memory.small_piece(1 << 10).await.unwrap();
        let error = guard.write_all(b"b").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
