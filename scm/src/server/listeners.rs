//! SCM's listeners: one address per kind of caller, as in Apache Ozone. Equal addresses share a listener.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use ozone_common::net::Net;
use ozone_config::{Config, HostPort};
use ozone_rpc::server::{Listener, ListenerIdentity, ServerHandle};
use ozone_security::identity::client_name;
use ozone_security::tls::Transport;
use tonic::service::Routes;

use crate::config::members::Members;
use crate::config::options::{blocking, resolve};
use crate::error::StartError;
use crate::server::Addresses;

/// The kind of caller that an address is meant for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Audience {
    Block,
    Datanode,
    Client,
    Security,
}

const ALL: [Audience; 4] = [
    Audience::Block,
    Audience::Datanode,
    Audience::Client,
    Audience::Security,
];

impl Audience {
    fn key(self) -> &'static str {
        match self {
            Self::Block => "ozone.scm.block.client.address",
            Self::Datanode => "ozone.scm.datanode.address",
            Self::Client => "ozone.scm.client.address",
            Self::Security => "ozone.scm.security.service.address",
        }
    }

    fn what(self) -> &'static str {
        match self {
            Self::Block => "the listener for OMs",
            Self::Datanode => "the listener for datanodes",
            Self::Client => "the listener for administrators",
            Self::Security => "the listener for keys and certificates",
        }
    }
}

/// The network and the TLS identity of the listeners.
pub(crate) struct BindContext {
    pub(crate) net: Arc<dyn Net>,
    pub(crate) transport: Transport,
}

/// Binds `address`. The listener's name and configuration key go into the error message.
pub(crate) async fn bind(
    context: &BindContext,
    name: (&'static str, &str),
    address: SocketAddr,
) -> Result<Listener, StartError> {
    bind_as(context, name, address, context.transport.listener.clone()).await
}

async fn bind_as(
    context: &BindContext,
    (what, key): (&'static str, &str),
    address: SocketAddr,
    identity: ListenerIdentity,
) -> Result<Listener, StartError> {
    let bound = Listener::bind(context.net.as_ref(), address, identity).await;
    bound.map_err(|error| StartError::Bind {
        what,
        reason: error.hint(key),
    })
}

/// Listeners that are bound but not serving yet.
pub(crate) struct Listeners {
    bound: Vec<(Listener, Vec<Audience>)>,
}

impl Listeners {
    pub(crate) async fn bind(
        context: &BindContext,
        config: &Config,
        members: &Members,
    ) -> Result<Self, StartError> {
        let (config, members) = (config.clone(), members.clone());
        let requested = blocking(move || addresses(&config, &members)).await?;
        let mut bound = Vec::new();
        for (address, audiences) in group_by_address(requested) {
            let audience = audiences.first().copied().unwrap_or(Audience::Client);
            let name = (audience.what(), audience.key());
            // A host with a join token has no certificate yet.
            let identity = match audiences.contains(&Audience::Security) {
                true => context.transport.listener_for_anonymous(),
                false => Ok(context.transport.listener.clone()),
            };
            let identity = identity.map_err(|error| StartError::Tls(error.to_string()))?;
            bound.push((bind_as(context, name, address, identity).await?, audiences));
        }
        Ok(Self { bound })
    }

    fn of(&self, audience: Audience, or: SocketAddr) -> SocketAddr {
        let found = self
            .bound
            .iter()
            .find(|(_, audiences)| audiences.contains(&audience));
        found.map_or(or, |(listener, _)| listener.address())
    }

    /// Returns the bound addresses.
    pub(crate) fn addresses(&self, ratis: SocketAddr, http: SocketAddr) -> Addresses {
        Addresses {
            block: self.of(Audience::Block, ratis),
            datanode: self.of(Audience::Datanode, ratis),
            client: self.of(Audience::Client, ratis),
            security: self.of(Audience::Security, ratis),
            ratis,
            http,
        }
    }

    pub(crate) fn serve(self, routes: &Routes) -> Vec<ServerHandle> {
        let bound = self.bound.into_iter();
        bound
            .map(|(listener, _)| listener.naming_clients(client_name).serve(routes.clone()))
            .collect()
    }
}

/// Returns the configured addresses, in the order of [`ALL`].
pub(crate) fn configured(config: &Config, members: &Members) -> Result<Vec<HostPort>, StartError> {
    let address = |audience: Audience| Ok(members.listener(config, audience.key())?);
    ALL.into_iter().map(address).collect()
}

fn addresses(
    config: &Config,
    members: &Members,
) -> Result<Vec<(SocketAddr, Audience)>, StartError> {
    let configured = configured(config, members)?;
    let resolved = ALL.into_iter().zip(&configured);
    resolved
        .map(|(audience, requested)| Ok((resolve(audience.key(), requested)?, audience)))
        .collect()
}

/// Groups audiences by address. An address with port 0 always gets its own listener.
fn group_by_address(requested: Vec<(SocketAddr, Audience)>) -> Vec<(SocketAddr, Vec<Audience>)> {
    let mut shared: BTreeMap<SocketAddr, Vec<Audience>> = BTreeMap::new();
    let mut own = Vec::new();
    for (address, audience) in requested {
        match address.port() {
            0 => own.push((address, vec![audience])),
            _ => shared.entry(address).or_default().push(audience),
        }
    }
    own.extend(shared);
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_addresses_share_a_listener_and_free_ports_do_not() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let shared = group_by_address(vec![
            (at("127.0.0.1:5"), Audience::Block),
            (at("127.0.0.1:0"), Audience::Datanode),
            (at("127.0.0.1:5"), Audience::Client),
            (at("127.0.0.1:0"), Audience::Security),
        ]);
        assert_eq!(shared.len(), 3);
        let both = vec![Audience::Block, Audience::Client];
        assert!(shared.contains(&(at("127.0.0.1:5"), both)));
    }
}
