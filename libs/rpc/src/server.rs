//! Listeners: bind, serve, stop.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ozone_admission::Admission;
use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_common::supervisor;
use ozone_config::{UnsafeListener, check_listener, listener_hint};
use rustls::pki_types::CertificateDer;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;
use tonic::transport::Server;

pub use crate::admission::{AdmittedStream, Charge, Connection, StreamMemory, is_busy};
pub use crate::probation::Probation;
pub use crate::stream::PeerInfo;

use crate::admission::{AdmissionLayer, Pools, pool};
use crate::stream::{Accepted, PEEK_BYTES, Prefixed, TLS_SEND_BUFFER, buffered};
use crate::tls::Tls;
use crate::trust::reject_plaintext;
use crate::{CONNECTION_WINDOW, MAX_FRAME, STREAM_WINDOW};

/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example when file descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Interval and timeout of HTTP/2 keepalive pings.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// The first byte of a TLS connection: the handshake record type.
const TLS_HANDSHAKE: u8 = 0x16;
/// Concurrency limit per connection. A mount has many calls in flight.
const MAX_STREAMS: u32 = 4096;

/// How a listener authenticates itself and its clients.
#[derive(Clone)]
pub enum ListenerIdentity {
    /// No authentication or encryption. Allowed only on loopback.
    Plaintext,
    /// TLS, or mutual TLS if the configuration requires it.
    Tls(Tls<rustls::ServerConfig>),
}

impl fmt::Debug for ListenerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plaintext => "Plaintext",
            Self::Tls(_) => "Tls",
        })
    }
}

/// A failure to create a listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address is not loopback, and security is off.
    #[error(transparent)]
    Unsafe(#[from] UnsafeListener),
    /// The address is in use or not local.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        address: SocketAddr,
        source: io::Error,
    },
}

impl ListenError {
    /// Returns the message with a remedy. `key` is the configuration key of the address.
    pub fn hint(&self, key: &str) -> String {
        match self {
            Self::Unsafe(_) => format!("{key}: {self}"),
            Self::Bind { source, .. } => format!("{self}: {}", listener_hint(key, source)),
        }
    }
}

/// A protocol that shares its port with gRPC. It bypasses the listener's TLS, so it must authenticate its clients.
pub trait Protocol: Send + Sync {
    /// Returns the byte with which its clients start. HTTP/2 and TLS start with other ones.
    fn first_byte(&self) -> u8;

    /// Serves a connection. After `stop`, it only completes the calls in flight.
    fn serve(
        self: Arc<Self>,
        stream: BoxStream,
        address: SocketAddr,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

type AddressFilter = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;
/// Returns the name of the client with a DER certificate and an address.
pub type ClientName = fn(&[u8], IpAddr) -> Option<String>;

/// A bound socket that is not serving yet.
pub struct Listener {
    socket: Box<dyn NetListener>,
    address: SocketAddr,
    identity: ListenerIdentity,
    other: Option<Arc<dyn Protocol>>,
    allows_plaintext: AddressFilter,
    client_name: ClientName,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listener({}, {:?})", self.address, self.identity)
    }
}

impl Listener {
    /// Binds `address`; port 0 picks a free one.
    pub async fn bind(
        net: &dyn Net,
        address: SocketAddr,
        identity: ListenerIdentity,
    ) -> Result<Self, ListenError> {
        check_listener(address, matches!(identity, ListenerIdentity::Tls(_)))?;
        Self::bind_unchecked(net, address, identity).await
    }

    /// Binds any address without TLS, for services that authenticate and encrypt their own messages.
    pub async fn bind_for_sealed_messages(
        net: &dyn Net,
        address: SocketAddr,
    ) -> Result<Self, ListenError> {
        Self::bind_unchecked(net, address, ListenerIdentity::Plaintext).await
    }

    async fn bind_unchecked(
        net: &dyn Net,
        address: SocketAddr,
        identity: ListenerIdentity,
    ) -> Result<Self, ListenError> {
        let fail = |source| ListenError::Bind { address, source };
        let socket = net.bind(address).await.map_err(fail)?;
        let address = socket.local_addr().map_err(fail)?;
        Ok(Self {
            socket,
            address,
            identity,
            other: None,
            allows_plaintext: Arc::new(|_| false),
            client_name: |_, _| None,
        })
    }

    /// Returns the bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Passes the connections of `protocol` to it.
    pub fn also_serving(mut self, protocol: Arc<dyn Protocol>) -> Self {
        self.other = Some(protocol);
        self
    }

    /// Makes a TLS listener accept plaintext from some addresses. Those clients are anonymous, also on loopback.
    pub fn with_plaintext_from(
        mut self,
        allowed: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.allows_plaintext = Arc::new(allowed);
        self
    }

    /// Sets the names by which the listener divides its connections and memory. A client without a name counts by its address.
    pub fn naming_clients(mut self, name: ClientName) -> Self {
        self.client_name = name;
        self
    }

    /// Starts serving `routes` in the background.
    pub fn serve(self, routes: Routes) -> ServerHandle {
        let address = self.address;
        let (stop, abort) = (CancellationToken::new(), CancellationToken::new());
        let (sender, incoming) = mpsc::channel(64);
        let acceptor = Acceptor {
            identity: self.identity,
            allows_plaintext: self.allows_plaintext,
            client_name: self.client_name,
            pools: Pools::new(),
            probation_budget: pool("rpc_probation", crate::probation::BUDGET),
            sender,
            abort: abort.clone(),
        };
        let accepting = acceptor.run(self.socket, self.other, stop.clone());
        let server = Server::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME)
            .max_concurrent_streams(MAX_STREAMS)
            .http2_keepalive_interval(Some(KEEPALIVE))
            .http2_keepalive_timeout(Some(KEEPALIVE))
            .layer(AdmissionLayer)
            .add_routes(routes);
        let stopped = stop.clone().cancelled_owned();
        let task = supervisor::spawn("rpc-listener", async move {
            let incoming = ReceiverStream::new(incoming);
            let serving = server.serve_with_incoming_shutdown(incoming, stopped);
            let (served, ()) = tokio::join!(serving, accepting);
            if let Err(error) = served {
                tracing::error!(%address, %error, "listener stopped");
            }
        });
        ServerHandle {
            address,
            stop,
            abort,
            task: Some(task),
        }
    }
}

/// A running server. Dropping the handle aborts its connections.
#[derive(Debug)]
pub struct ServerHandle {
    address: SocketAddr,
    stop: CancellationToken,
    abort: CancellationToken,
    task: Option<JoinHandle<()>>,
}

impl ServerHandle {
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting calls, waits up to `grace` for in-flight ones, then aborts the connections.
    pub async fn shutdown(mut self, grace: Duration) {
        self.stop.cancel();
        let Some(mut task) = self.task.take() else {
            return;
        };
        if tokio::time::timeout(grace, &mut task).await.is_err() {
            self.abort.cancel();
            // A panic in the task has already been logged.
            let _ = task.await;
        }
    }
}

impl Drop for ServerHandle {
    fn drop(&mut self) {
        self.stop.cancel();
        self.abort.cancel();
    }
}

/// Turns connections into [`Accepted`] streams.
#[derive(Clone)]
struct Acceptor {
    identity: ListenerIdentity,
    allows_plaintext: AddressFilter,
    client_name: ClientName,
    pools: Arc<Pools>,
    probation_budget: Admission,
    sender: mpsc::Sender<io::Result<Accepted>>,
    abort: CancellationToken,
}

impl Acceptor {
    async fn run(
        self,
        socket: Box<dyn NetListener>,
        other: Option<Arc<dyn Protocol>>,
        stop: CancellationToken,
    ) {
        let routed = TaskTracker::new();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                accepted = socket.accept() => accepted,
            };
            match (accepted, &other) {
                (Ok((stream, address)), None) => self.admit(stream, address).await,
                (Ok(connection), Some(other)) => {
                    routed.spawn(self.clone().route(connection, other.clone(), stop.clone()));
                }
                (Err(error), _) => {
                    tracing::warn!(%error, "accept failed");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        drop((self, socket));
        routed.close();
        routed.wait().await;
    }

    /// Chooses between `other` and gRPC by the first byte. A silent client gets gRPC.
    async fn route(
        self,
        (mut stream, address): (BoxStream, SocketAddr),
        other: Arc<dyn Protocol>,
        stop: CancellationToken,
    ) {
        let mut first = BytesMut::with_capacity(PEEK_BYTES);
        let read = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.read_buf(&mut first));
        if matches!(
            stop.run_until_cancelled(read).await,
            None | Some(Ok(Ok(0) | Err(_)))
        ) {
            return;
        }
        let is_other = first.first() == Some(&other.first_byte());
        let stream: BoxStream = Box::new(Prefixed::new(first.freeze(), stream));
        if is_other {
            self.abort
                .run_until_cancelled(other.serve(stream, address, stop))
                .await;
        } else {
            stop.run_until_cancelled(self.admit(stream, address)).await;
        }
    }

    async fn admit(&self, stream: BoxStream, address: SocketAddr) {
        let ListenerIdentity::Tls(config) = &self.identity else {
            return self
                .pass_on(self.known(stream, address, None), address)
                .await;
        };
        let (acceptor, config) = (self.clone(), config.clone());
        tokio::spawn(async move {
            let accepted = tokio::time::timeout(
                HANDSHAKE_TIMEOUT,
                acceptor.handshake(config, stream, address),
            )
            .await;
            match accepted.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(accepted) => acceptor.pass_on(accepted, address).await,
                Err(error) => {
                    tracing::warn!(peer = %address, %error, "connection refused: TLS handshake failed");
                }
            }
        });
    }

    async fn pass_on(&self, admitted: io::Result<Accepted>, address: SocketAddr) {
        match admitted {
            Ok(accepted) => {
                // The receiver is gone only when the server has stopped.
                let _ = self.sender.send(Ok(accepted)).await;
            }
            Err(error) => tracing::warn!(peer = %address, %error, "connection refused"),
        }
    }

    /// Performs the TLS handshake, and returns the result of admission. A plaintext client that is not allowed
    /// receives an explanatory error.
    async fn handshake(
        &self,
        tls: Tls<rustls::ServerConfig>,
        mut stream: BoxStream,
        address: SocketAddr,
    ) -> io::Result<io::Result<Accepted>> {
        let mut first = BytesMut::with_capacity(PEEK_BYTES);
        stream.read_buf(&mut first).await?;
        if first.first().is_some_and(|kind| *kind != TLS_HANDSHAKE) {
            if (self.allows_plaintext)(address.ip()) {
                let stream = Prefixed::new(first.freeze(), stream);
                return Ok(self.anonymous(Box::new(stream), address));
            }
            reject_plaintext(stream).await?;
            return Err(io::Error::other("the caller does not speak TLS"));
        }
        let stream = Prefixed::new(first.freeze(), buffered(stream));
        let mut stream = TlsAcceptor::from(tls.config.clone()).accept(stream).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_SEND_BUFFER));
        let certificates = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        if certificates.is_empty() {
            return Ok(self.anonymous(Box::new(stream), address));
        }
        let stream = tls.watched(Box::new(stream), certificates.clone());
        Ok(self.known(stream, address, Some(certificates)))
    }

    /// Admits a client with a certificate, or any client of a plaintext listener.
    fn known(
        &self,
        stream: BoxStream,
        address: SocketAddr,
        certificates: Option<Vec<CertificateDer<'static>>>,
    ) -> io::Result<Accepted> {
        let own = certificates.as_ref().and_then(|chain| chain.first());
        let name = own.and_then(|own| (self.client_name)(own, address.ip()));
        let name = name.unwrap_or_else(|| address.ip().to_string());
        let abort = self.abort.child_token();
        let peer = PeerInfo {
            address,
            certificates: certificates.map(Arc::new),
            probation: None,
            connection: Some(self.pools.connect(Some(name), abort.clone())?),
        };
        Ok(Accepted::new(stream, peer, abort))
    }

    fn anonymous(&self, stream: BoxStream, address: SocketAddr) -> io::Result<Accepted> {
        let abort = self.abort.child_token();
        let probation = Probation::begin(&self.probation_budget, address.ip(), abort.clone())?;
        let peer = PeerInfo {
            address,
            certificates: Some(Arc::default()),
            probation: Some(probation),
            connection: Some(self.pools.connect(None, abort.clone())?),
        };
        Ok(Accepted::new(stream, peer, abort))
    }
}
