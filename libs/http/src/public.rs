//! Listeners that also accept connections on a public address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use ozone_macros::boxed_async;

use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_config::public::{Endpoint, includes};
use ozone_config::{Config, ConfigError, check_listener, listener_hint};

/// Returns `net` for the one listener of `endpoint`. Fails if its public address is malformed.
pub fn with_public_address(
    config: &Config,
    endpoint: Endpoint,
    net: Arc<dyn Net>,
) -> Result<Arc<dyn Net>, ConfigError> {
    let Some(public) = endpoint.address(config)? else {
        return Ok(net);
    };
    Ok(Arc::new(PublicNet {
        net,
        public,
        key: endpoint.address_key(),
        is_secure: config.get_bool("ozone.security.enabled")?,
    }))
}

#[derive(Debug)]
struct PublicNet {
    net: Arc<dyn Net>,
    public: SocketAddr,
    key: &'static str,
    is_secure: bool,
}

#[boxed_async]
impl Net for PublicNet {
    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.net.connect(address).await
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn NetListener>> {
        if includes(address, self.public) {
            return self.net.bind(address).await;
        }
        check_listener(self.public, self.is_secure).map_err(io::Error::other)?;
        let public = self.net.bind(self.public).await.map_err(|error| {
            let hint = listener_hint(self.key, &error);
            io::Error::other(format!(
                "its public address {}: {error} ({hint})",
                self.public
            ))
        })?;
        if includes(self.public, address) {
            return Ok(public);
        }
        let own = self.net.bind(address).await?;
        let both: Box<dyn NetListener> = Box::new(Listeners { own, public });
        Ok(both)
    }
}

struct Listeners {
    own: Box<dyn NetListener>,
    public: Box<dyn NetListener>,
}

#[boxed_async]
impl NetListener for Listeners {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let (own, public) = (self.own.accept(), self.public.accept());
        tokio::select! {
            accepted = own => accepted,
            accepted = public => accepted,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.own.local_addr()
    }
}
