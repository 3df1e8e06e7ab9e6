//! An injectable network of byte streams.
//!
//! Servers bind and clients connect through a [`Net`], so that a simulation can replace TCP and inject delays,
//! disconnects and partitions.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use ozone_macros::boxed_async;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// Unsent bytes at which a socket accepts no more. Data in a socket can be neither cancelled nor overtaken.
const UNSENT_BYTES: libc::c_int = 128 << 10;

/// Connections that may wait for `accept`. The kernel drops further ones, whose clients try again only after a second.
const BACKLOG: i32 = 4096;

/// A bidirectional connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A type-erased connection.
pub type BoxStream = Box<dyn ByteStream>;

#[boxed_async]
pub trait Net: fmt::Debug + Send + Sync {
    /// Connects to `host:port`.
    async fn connect(&self, address: &str) -> io::Result<BoxStream>;

    /// Listens on `address`; port 0 picks a free one.
    async fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn NetListener>>;
}

/// A bound listener. Dropping it closes it.
#[boxed_async]
pub trait NetListener: Send + Sync {
    /// Waits for the next connection and returns it with the peer's address.
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)>;

    /// Returns the bound address, with the actual port.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// TCP with Nagle's algorithm disabled, and short send queues.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpNet;

impl TcpNet {
    /// TCP as a shared [`Net`].
    pub fn shared() -> Arc<dyn Net> {
        Arc::new(Self)
    }
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    let limit = UNSENT_BYTES;
    // A kernel without this option only queues more, so the result is ignored.
    // SAFETY: the descriptor is open, and the pointer and the length describe `limit`, which outlives the call.
    #[allow(unsafe_code)]
    unsafe {
        libc::setsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_NOTSENT_LOWAT,
            (&raw const limit).cast(),
            size_of_val(&limit) as libc::socklen_t,
        );
    }
    stream.set_nodelay(true)
}

#[boxed_async]
impl Net for TcpNet {
    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        let stream = TcpStream::connect(address).await?;
        configure(&stream)?;
        Ok(Box::new(stream))
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn NetListener>> {
        let listener = TcpListener::bind(address).await?;
        // Tokio has set a backlog of 128, which the burst of one client fills.
        rustix::net::listen(&listener, BACKLOG)?;
        Ok(Box::new(Listener(listener)))
    }
}

struct Listener(TcpListener);

#[boxed_async]
impl NetListener for Listener {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        configure(&stream)?;
        // Otherwise the idle connection of a host that has vanished keeps its descriptor forever.
        rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
        Ok((Box::new(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_burst_of_connections_can_wait_for_accept() {
        let listener = TcpNet.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let (address, mut waiting) = (listener.local_addr().unwrap(), Vec::new());
        let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        for _ in 0..limit.trim().parse::<usize>().unwrap().min(300) {
            // Without room in the backlog, this ends with a timeout.
            waiting.push(TcpStream::connect(address).await.unwrap());
        }
    }

    #[tokio::test]
    async fn bytes_cross_in_both_directions() {
        let net = TcpNet::shared();
        let listener = net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 4];
            stream.read_exact(&mut buffer).await.unwrap();
            stream.write_all(&buffer).await.unwrap();
        });
        let mut client = net.connect(&address).await.unwrap();
        client.write_all(b"ping").await.unwrap();
        let mut reply = [0; 4];
        client.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"ping");
        server.await.unwrap();
    }
}
