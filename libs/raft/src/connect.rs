//! Connections between hosts. The interface is injectable, so that mTLS and test partitions need no support in the
//! network code.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::net::Net;
use ozone_rpc::channel::{Channels, ClientIdentity, ServerRole};
use tonic::transport::{Channel, Endpoint};

use crate::config::Peer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens connections to other members.
pub trait Connect: Send + Sync + fmt::Debug + 'static {
    /// Returns a channel to `peer` that connects lazily and reconnects automatically. Called once per address; all
    /// groups share the channel.
    fn channel(&self, peer: &Peer) -> io::Result<Channel>;
}

/// Connects with the process's identity.
#[derive(Debug)]
pub struct ChannelConnect(Channels);

impl ChannelConnect {
    /// With TLS, the other members must have `role`.
    pub fn new(
        net: Arc<dyn Net>,
        identity: ClientIdentity,
        role: impl Into<ServerRole>,
    ) -> Arc<Self> {
        let channels = Channels::new(net, identity).with_connect_timeout(CONNECT_TIMEOUT);
        Arc::new(Self(channels.to(role)))
    }
}

impl Connect for ChannelConnect {
    fn channel(&self, peer: &Peer) -> io::Result<Channel> {
        let bad = |error| io::Error::new(io::ErrorKind::InvalidInput, error);
        self.0.get(&peer.address).map_err(bad)
    }
}

/// Connects over TCP without encryption or authentication.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlainConnect;

impl Connect for PlainConnect {
    fn channel(&self, peer: &Peer) -> io::Result<Channel> {
        let bad = |error| io::Error::new(io::ErrorKind::InvalidInput, error);
        let endpoint = Endpoint::from_shared(format!("http://{}", peer.address)).map_err(bad)?;
        Ok(endpoint
            .tcp_nodelay(true)
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_stream_window_size(8 << 20)
            .initial_connection_window_size(32 << 20)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5))
            .connect_lazy())
    }
}
