//! A channel pool with one connection per address. Channels connect lazily and reconnect automatically.
//!
//! Liveness probes use the pooled connection, so file data belongs on a [`DataConnection`].

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use http::Uri;
use hyper_util::rt::TokioIo;
use ozone_common::net::{BoxStream, Net};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::{Channel, Endpoint};

use crate::activity::{Activity, Observed};
use crate::liveness::Liveness;
use crate::stream::{Abortable, PEEK_BYTES, Prefixed, TLS_SEND_BUFFER, buffered};
use crate::tls::Tls;
use crate::trust::TrustError;
use crate::{CONNECTION_WINDOW, MAX_FRAME, STREAM_WINDOW};

/// Default connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval and timeout of HTTP/2 keepalive pings.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Assumption: a data connection sends its buffers, about 640 KiB, within this time. A ping waits behind them.
const DATA_PING_TIMEOUT: Duration = Duration::from_secs(20);

/// How a client authenticates itself and the server.
#[derive(Clone)]
pub enum ClientIdentity {
    /// No authentication or encryption.
    Plaintext,
    Tls(Tls<rustls::ClientConfig>),
}

impl fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plaintext => "Plaintext",
            Self::Tls(_) => "Tls",
        })
    }
}

/// A malformed server address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("bad server address {address:?}: expected host:port")]
pub struct ChannelError {
    pub address: String,
}

/// The role that a server's certificate must state.
#[derive(Debug, Clone, Copy)]
pub struct ServerRole {
    pub name: &'static str,
    /// Returns the name of the role in a DER certificate.
    pub of_certificate: fn(&[u8]) -> Option<&'static str>,
}

impl ServerRole {
    fn check(self, chain: Option<&[CertificateDer<'_>]>, address: &str) -> io::Result<()> {
        let own = chain.and_then(|chain| chain.first());
        let found = own.and_then(|own| (self.of_certificate)(own));
        if found == Some(self.name) {
            return Ok(());
        }
        let (found, expected) = (found.unwrap_or("none"), self.name);
        Err(io::Error::other(TrustError {
            address: address.to_owned(),
            reason: format!(
                "its certificate has the role {found}, not {expected}: check the address"
            ),
        }))
    }
}

/// A connection outside the pool. Dropping it closes it, and discards the data that has not reached its socket.
#[derive(Debug)]
pub struct DataConnection {
    channel: Channel,
    transfer: Activity,
    _close: DropGuard,
}

impl DataConnection {
    /// Returns the channel, which works only while this connection exists.
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Returns when the server last sent or took data, even a part of a message.
    pub fn last_transfer(&self) -> Option<Instant> {
        self.transfer.latest()
    }
}

type ByAddress = HashMap<String, (Channel, Arc<Liveness>)>;

/// Channels by address.
#[derive(Debug)]
pub struct Channels {
    net: Arc<dyn Net>,
    identity: ClientIdentity,
    connect_timeout: Duration,
    role: Option<ServerRole>,
    /// By the name of the role that was checked.
    open: Arc<Mutex<HashMap<Option<&'static str>, ByAddress>>>,
}

impl Channels {
    pub fn new(net: Arc<dyn Net>, identity: ClientIdentity) -> Self {
        Self {
            net,
            identity,
            connect_timeout: CONNECT_TIMEOUT,
            role: None,
            open: Arc::default(),
        }
    }

    /// Returns a view of this pool whose TLS connections accept only servers with `role`.
    pub fn to(&self, role: impl Into<ServerRole>) -> Self {
        Self {
            net: self.net.clone(),
            identity: self.identity.clone(),
            connect_timeout: self.connect_timeout,
            role: Some(role.into()),
            open: self.open.clone(),
        }
    }

    /// Overrides the connect timeout.
    pub fn with_connect_timeout(mut self, limit: Duration) -> Self {
        self.connect_timeout = limit;
        self
    }

    /// Returns the channel to `host:port`. It connects on first use; calls fail with `Unavailable` if it cannot.
    pub fn get(&self, address: &str) -> Result<Channel, ChannelError> {
        self.entry(address, |(channel, _)| channel.clone())
    }

    /// Returns the liveness of the server behind the channel to `address`.
    pub fn liveness(&self, address: &str) -> Result<Arc<Liveness>, ChannelError> {
        self.entry(address, |(_, liveness)| liveness.clone())
    }

    /// Returns a new connection to `host:port`, which connects on first use. Its traffic counts for the server's liveness.
    pub fn data_connection(&self, address: &str) -> Result<DataConnection, ChannelError> {
        let close = CancellationToken::new();
        let liveness = self.liveness(address)?;
        liveness.expect_full_links();
        let mut connector = self.connector(liveness.activity(), Some(close.clone()));
        // A handshake on a full link loses packets. Probes find a dead server earlier.
        connector.limit *= 3;
        Ok(DataConnection {
            transfer: connector.transfer.clone(),
            channel: Self::create(address, connector, DATA_PING_TIMEOUT)?,
            _close: close.drop_guard(),
        })
    }

    /// Probes all servers. They often fail together, with a host or a rack, and a caller should not wait for each in turn.
    pub(crate) fn check_all(&self) {
        let open = self.open.lock();
        open.values()
            .flat_map(HashMap::values)
            .for_each(|(_, liveness)| liveness.check());
    }

    fn entry<T>(
        &self,
        address: &str,
        pick: impl Fn(&(Channel, Arc<Liveness>)) -> T,
    ) -> Result<T, ChannelError> {
        let role = self.role.map(|role| role.name);
        if let Some(entry) = self
            .open
            .lock()
            .get(&role)
            .and_then(|open| open.get(address))
        {
            return Ok(pick(entry));
        }
        let activity = Activity::default();
        let channel = Self::create(address, self.connector(activity.clone(), None), KEEPALIVE)?;
        let created = (channel.clone(), Liveness::new(channel, activity));
        Ok(pick(
            self.open
                .lock()
                .entry(role)
                .or_default()
                .entry(address.to_owned())
                .or_insert(created),
        ))
    }

    fn connector(&self, server: Activity, close: Option<CancellationToken>) -> Connector {
        Connector {
            net: self.net.clone(),
            identity: self.identity.clone(),
            limit: self.connect_timeout,
            role: self.role,
            server,
            transfer: Activity::default(),
            close,
        }
    }

    fn create(
        address: &str,
        connector: Connector,
        ping_timeout: Duration,
    ) -> Result<Channel, ChannelError> {
        let bad = || ChannelError {
            address: address.to_owned(),
        };
        let uri: Uri = format!("http://{address}").parse().map_err(|_| bad())?;
        if uri.port_u16().is_none() || uri.path() != "/" {
            return Err(bad());
        }
        let endpoint = Endpoint::from(uri)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(ping_timeout)
            .keep_alive_while_idle(true);
        let connect = tower::service_fn(move |uri: Uri| {
            let connector = connector.clone();
            async move { connector.connect(&uri).await.map(TokioIo::new) }
        });
        Ok(endpoint.connect_with_connector_lazy(connect))
    }
}

#[derive(Clone)]
struct Connector {
    net: Arc<dyn Net>,
    identity: ClientIdentity,
    limit: Duration,
    role: Option<ServerRole>,
    server: Activity,
    transfer: Activity,
    close: Option<CancellationToken>,
}

impl Connector {
    async fn connect(&self, uri: &Uri) -> io::Result<BoxStream> {
        tokio::time::timeout(self.limit, self.connect_without_timeout(uri)).await?
    }

    async fn connect_without_timeout(&self, uri: &Uri) -> io::Result<BoxStream> {
        let (Some(host), Some(port)) = (uri.host(), uri.port_u16()) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let address = format!("{host}:{port}");
        let stream = self.net.connect(&address).await?;
        let mut stream: BoxStream = Box::new(Observed::new(
            stream,
            self.server.clone(),
            self.transfer.clone(),
        ));
        if let Some(close) = self.close.clone() {
            stream = Box::new(Abortable::new(stream, Box::pin(close.cancelled_owned())));
        }
        let ClientIdentity::Tls(tls) = &self.identity else {
            return Ok(stream);
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(tls.config.clone());
        let admitted = async {
            let mut stream = connector.connect(name, buffered(stream)).await?;
            if let Some(role) = self.role {
                role.check(stream.get_ref().1.peer_certificates(), &address)?;
            }
            stream.get_mut().1.set_buffer_limit(Some(TLS_SEND_BUFFER));
            let chain = stream
                .get_ref()
                .1
                .peer_certificates()
                .unwrap_or_default()
                .to_vec();
            // A server's rejection of the client certificate arrives only after the handshake. A server that accepts it
            // sends its HTTP/2 preface first, so this read does not hang.
            let mut first = BytesMut::with_capacity(PEEK_BYTES);
            match stream.read_buf(&mut first).await? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                _ => Ok(Prefixed::new(
                    first.freeze(),
                    tls.watched(Box::new(stream), chain),
                )),
            }
        };
        let admitted: io::Result<Prefixed> = admitted.await;
        match admitted {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(TrustError::of_handshake(&address, error)),
        }
    }
}
