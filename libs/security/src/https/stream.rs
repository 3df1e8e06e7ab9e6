//! A connection whose handshake runs at its first use, so that a silent client does not block the listener.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ozone_common::net::BoxStream;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio_rustls::TlsAcceptor;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const PLAINTEXT_REFUSAL: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Connection: close\r\n\r\nThis port serves only HTTPS: use https://\n";

pub(super) enum AcceptedStream {
    Handshake(Pin<Box<dyn Future<Output = io::Result<BoxStream>> + Send>>),
    Open(BoxStream),
    Failed,
}

async fn handshake(acceptor: TlsAcceptor, stream: BoxStream) -> io::Result<BoxStream> {
    let mut stream = BufReader::new(stream);
    let first = stream.fill_buf().await?.first().copied();
    // An HTTP method begins with a letter, and a TLS record does not.
    if first.is_some_and(|byte| byte.is_ascii_uppercase()) {
        stream.write_all(PLAINTEXT_REFUSAL).await?;
        stream.shutdown().await?;
        // Closing with unread data would reset the connection, and discard the refusal.
        tokio::io::copy_buf(&mut stream, &mut tokio::io::sink()).await?;
        return Err(io::Error::other("the client speaks plain HTTP"));
    }
    let stream = acceptor.accept(stream).await?;
    Ok(Box::new(stream))
}

impl AcceptedStream {
    pub(super) fn new(acceptor: TlsAcceptor, stream: BoxStream) -> Self {
        Self::Handshake(Box::pin(async move {
            let done = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(acceptor, stream)).await;
            done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        }))
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut BoxStream>>> {
        if let Self::Handshake(running) = self {
            let done = ready!(running.as_mut().poll(cx));
            *self = Self::Failed;
            *self = Self::Open(done?);
        }
        Poll::Ready(match self {
            Self::Open(stream) => Ok(Pin::new(stream)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Open(stream) => Pin::new(stream).poll_flush(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Open(stream) => Pin::new(stream).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }
}
