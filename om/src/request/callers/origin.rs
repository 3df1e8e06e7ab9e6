//! Where a request comes from: the host and the interface that the journals of buckets show.

use std::net::{IpAddr, Ipv4Addr};

use ozone_proto::om::OmRequest;
use ozone_security::identity::Role;

use crate::error::{Result, refuse};
use crate::ops::special;
use crate::request::peer::{Peer, Trust};

/// The last one stands for all others.
pub(crate) const INTERFACES: [&str; 7] = [
    "mount", "s3", "hadoop", "httpfs", "shell", "console", "other",
];

/// Replaces the claims that the peer may not make. `identify` has already dropped such an address.
pub(super) fn settle(peer: &Peer, request: &mut OmRequest) -> Result<()> {
    let claims = request.user_info.get_or_insert_default();
    let address: IpAddr = match &claims.remote_address {
        Some(relayed) => relayed
            .parse()
            .map_err(|_| refuse::invalid("the address of the client must be an IP address"))?,
        None => peer.address().unwrap_or(Ipv4Addr::LOCALHOST.into()),
    };
    claims.remote_address = Some(address.to_canonical().to_string());
    let context = request.context.get_or_insert_default();
    context.interface = Some(interface(peer, context.interface()).to_owned());
    if peer.trust() != Trust::AnyUser {
        let writers = request.body.iter_mut().flat_map(special::writers);
        writers.for_each(String::clear);
    }
    Ok(())
}

fn interface(peer: &Peer, claimed: &str) -> &'static str {
    match claimed {
        _ if matches!(peer, Peer::Hadoop { .. }) => "hadoop",
        _ if peer.service().is_some_and(|it| it.role == Role::Mount) => "mount",
        // Any user can run these.
        "mount" => "mount",
        "shell" | "sh" | "fs" | "admin" | "repair" | "debug" | "history" | "undelete" => "shell",
        _ if peer.trust() != Trust::AnyUser => "other",
        _ => INTERFACES
            .into_iter()
            .find(|it| *it == claimed)
            .unwrap_or("other"),
    }
}
