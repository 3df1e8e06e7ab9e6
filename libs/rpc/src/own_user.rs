//! Listeners that admit only root and the user of this process. The uid of a connection gives it no identity.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::net::{BoxStream, Net, NetListener, TcpNet};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;

use crate::local::check_peer;
use crate::trust::{OWN_USER_ONLY, go_away, reject};

/// Refused connections of one listener that may wait for their explanation. Further ones are only closed.
const MAX_REFUSALS: usize = 16;
/// The deadline for one explanation.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// TCP whose listeners refuse other hosts, and the other users of this one.
#[derive(Debug, Clone, Copy)]
pub struct OwnUserNet;

impl OwnUserNet {
    /// Fails if the kernel does not name the owners of sockets.
    pub async fn shared() -> io::Result<Arc<dyn Net>> {
        let probe = TcpNet.bind(([127, 0, 0, 1], 0).into()).await?;
        let server = probe.local_addr()?;
        let client = tokio::net::TcpStream::connect(server).await?;
        check_peer(owner_of(client.local_addr()?, server)?)?;
        Ok(Arc::new(Self))
    }
}

#[ozone_macros::boxed_async]
impl Net for OwnUserNet {
    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        TcpNet.connect(address).await
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn NetListener>> {
        Ok(Box::new(OwnUserListener {
            socket: TcpNet.bind(address).await?,
            refusals: Arc::new(Semaphore::new(MAX_REFUSALS)),
        }))
    }
}

struct OwnUserListener {
    socket: Box<dyn NetListener>,
    refusals: Arc<Semaphore>,
}

#[ozone_macros::boxed_async]
impl NetListener for OwnUserListener {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let server = self.local_addr()?;
        loop {
            let (stream, peer) = self.socket.accept().await?;
            match owner_of(peer, server).and_then(check_peer) {
                Ok(()) => return Ok((stream, peer)),
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {}
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    tracing::debug!(%server, %error, "connection refused");
                    if let Ok(permit) = self.refusals.clone().try_acquire_owned() {
                        tokio::spawn(async move {
                            let _ = tokio::time::timeout(REFUSAL_TIMEOUT, explain(stream)).await;
                            drop(permit);
                        });
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// Words the refusal in HTTP/2 or HTTP/1. Clients of other protocols see only the end of the connection.
async fn explain(mut stream: BoxStream) -> io::Result<()> {
    let mut start = [0; 3];
    stream.read_exact(&mut start).await?;
    let reply = match &start {
        b"PRI" => go_away(OWN_USER_ONLY),
        [b'A'..=b'Z', ..] => {
            format!("HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n{OWN_USER_ONLY}\n")
                .into_bytes()
        }
        _ => Vec::new(),
    };
    reject(stream, &reply).await
}

/// The type of a request and of its reply in sock_diag(7).
const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// Returns the uid of the local socket at `client` that is connected to `server`. Fails with `NotConnected` if no process
/// holds such a socket. Does not block: the kernel answers within `send`.
fn owner_of(client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    // Offsets of the fields of `inet_diag_msg`, after the netlink header.
    const REMOTE_PORT: usize = 22;
    const UID: usize = 80;
    const INODE: usize = 84;
    let kernel = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    rustix::net::send(&kernel, &query(client, server), SendFlags::empty())?;
    let mut reply = [0_u8; INODE + 4];
    rustix::net::recv(&kernel, &mut reply[..], RecvFlags::DONTWAIT)?;
    let number =
        |at: usize| u32::from_ne_bytes([reply[at], reply[at + 1], reply[at + 2], reply[at + 3]]);
    // The kernel falls back to a listener on the port, and reports uid 0 for a socket that its process has closed.
    let is_held = reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes()
        && reply[REMOTE_PORT..REMOTE_PORT + 2] == server.port().to_be_bytes()
        && number(INODE) != 0;
    is_held
        .then(|| number(UID))
        .ok_or_else(|| io::ErrorKind::NotConnected.into())
}

/// Encodes a netlink header and an `inet_diag_req_v2`.
fn query(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    const LENGTH: u32 = 72;
    const NLM_F_REQUEST: u16 = 1;
    const IPPROTO_TCP: u8 = 6;
    let padded = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if client.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let (sequence_and_sender, all_states, any_interface, no_cookie) =
        ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &LENGTH.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family.as_raw().to_le_bytes()[0], IPPROTO_TCP, 0, 0],
        &all_states,
        &client.port().to_be_bytes(),
        &server.port().to_be_bytes(),
        &padded(client),
        &padded(server),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_closed_socket_and_a_listener_have_no_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        assert_eq!(
            owner_of(peer, server).unwrap(),
            rustix::process::geteuid().as_raw()
        );
        drop(client);
        owner_of(peer, server).unwrap_err();
        owner_of(server, server).unwrap_err();
    }
}
