//! Stream wrappers: an accepted connection that the server can abort, and a connection with bytes already read.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use ozone_common::net::BoxStream;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::admission::Connection;
use crate::probation::Probation;
use crate::tls::Abort;

/// The peer of a connection, available as an extension of every request.
#[derive(Debug, Clone)]
pub struct PeerInfo {
    pub address: SocketAddr,
    /// The peer's certificate chain, leaf first. `None` only on a plaintext listener; empty for an anonymous
    /// client of a TLS listener.
    pub certificates: Option<Arc<Vec<CertificateDer<'static>>>>,
    /// Present for an anonymous client of a TLS listener.
    pub probation: Option<Arc<Probation>>,
    /// The account of the connection's calls. A listener always sets it.
    pub connection: Option<Arc<Connection>>,
}

/// A connection whose reads fail once `abort` has completed.
pub(crate) struct Abortable {
    stream: BoxStream,
    abort: Option<Abort>,
}

impl Abortable {
    pub(crate) fn new(stream: BoxStream, abort: Abort) -> Self {
        Self {
            stream,
            abort: Some(abort),
        }
    }
}

impl AsyncRead for Abortable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self
            .abort
            .as_mut()
            .is_none_or(|abort| abort.as_mut().poll(cx).is_ready())
        {
            self.abort = None;
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

/// A connection that ends when its token is cancelled.
pub(crate) struct Accepted {
    stream: Abortable,
    peer: PeerInfo,
}

impl Accepted {
    pub(crate) fn new(stream: BoxStream, peer: PeerInfo, abort: CancellationToken) -> Self {
        Self {
            stream: Abortable::new(stream, Box::pin(abort.cancelled_owned())),
            peer,
        }
    }

    fn count(&self, bytes: usize) -> usize {
        if let Some(connection) = &self.peer.connection {
            connection.record_progress(bytes);
        }
        bytes
    }
}

impl Connected for Accepted {
    type ConnectInfo = PeerInfo;

    fn connect_info(&self) -> PeerInfo {
        self.peer.clone()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        std::task::ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let (probation, bytes) = (self.peer.probation.as_ref(), buffer.filled().len() - before);
        self.count(bytes);
        Poll::Ready(probation.map_or(Ok(()), |probation| probation.charge(bytes)))
    }
}

/// Encrypted bytes that a connection may hold, so that a whole frame takes one system call.
pub(crate) const TLS_SEND_BUFFER: usize = crate::MAX_FRAME as usize + (4 << 10);
/// Bytes that one system call may receive.
const TLS_RECEIVE_BUFFER: usize = 64 << 10;

/// Buffers a connection for rustls, which reads as little as 4 KiB at a time.
pub(crate) fn buffered(stream: BoxStream) -> BoxStream {
    Box::new(BufReader::with_capacity(TLS_RECEIVE_BUFFER, stream))
}

/// Maximum number of bytes to peek at before a connection is used.
pub(crate) const PEEK_BYTES: usize = 1024;

/// A connection that first replays the bytes already read from it.
pub(crate) struct Prefixed {
    first: Bytes,
    stream: BoxStream,
}

impl Prefixed {
    pub(crate) fn new(first: Bytes, stream: BoxStream) -> Self {
        Self { first, stream }
    }
}

impl AsyncRead for Prefixed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let some = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first.split_to(some));
        Poll::Ready(Ok(()))
    }
}

/// Passes writes on to the field `stream`, and the number of written bytes through the method `count`.
macro_rules! forward_writes {
    ($wrapper:ty $(, $count:ident)?) => {
        impl AsyncWrite for $wrapper {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                data: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.stream).poll_write(cx, data)
                    $(.map_ok(|bytes| self.$count(bytes)))?
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                data: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.stream).poll_write_vectored(cx, data)
                    $(.map_ok(|bytes| self.$count(bytes)))?
            }

            fn is_write_vectored(&self) -> bool {
                self.stream.is_write_vectored()
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.stream).poll_flush(cx)
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.stream).poll_shutdown(cx)
            }
        }
    };
}

forward_writes!(Abortable);
forward_writes!(Accepted, count);
forward_writes!(Prefixed);
