//! The host names and addresses in a server's certificate.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};

use rcgen::SanType;
use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use crate::ca::parse_request;
use crate::chain::parse;
use crate::credentials::CredentialError;
use crate::settings::local_hostname;

/// Maximum number of hosts that one request adds. Each costs SCM a DNS query.
const MAX_NEW_HOSTS: usize = 16;

/// Returns the hosts for which a certificate is valid.
pub fn certified_hosts(
    certificate: &CertificateDer<'_>,
) -> Result<BTreeSet<String>, CredentialError> {
    let parsed = parse(certificate)?;
    let names = parsed.subject_alternative_name();
    let names = names.map_err(|e| CredentialError::crypto("read certificate", e))?;
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some(ip.ok()?.to_string())
        }
        _ => None,
    };
    Ok(names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(host)
        .collect())
}

/// Returns a host as [`certified_hosts`] spells it.
pub fn canonical(host: &str) -> String {
    host.parse::<IpAddr>()
        .map_or_else(|_| host.to_owned(), |ip| ip.to_string())
}

/// Returns the hosts in a signing `request` (DER).
pub fn requested_hosts(request: &[u8]) -> Result<Vec<String>, CredentialError> {
    let names = parse_request(request)?.params.subject_alt_names;
    let hosts = names.into_iter().map(|name| match name {
        SanType::DnsName(name) => name.as_str().to_owned(),
        SanType::IpAddress(ip) => ip.to_string(),
        other => format!("{other:?}"),
    });
    Ok(hosts.collect())
}

/// Returns the hosts in a signing `request` (DER) that the caller's `current` certificate lacks.
pub fn new_hosts(
    request: &[u8],
    current: &CertificateDer<'_>,
) -> Result<Vec<String>, CredentialError> {
    let (held, mut hosts) = (certified_hosts(current)?, requested_hosts(request)?);
    hosts.retain(|host| !held.contains(host));
    Ok(hosts)
}

/// Returns the addresses of `host`, or none if it is unknown. Blocking (DNS).
pub fn addresses_of(host: &str) -> Vec<IpAddr> {
    let all = (host, 0).to_socket_addrs().into_iter().flatten();
    all.map(|it| it.ip().to_canonical()).collect()
}

/// Returns one of `hosts` that resolves to none of the caller's `own` addresses. Blocking (DNS).
pub fn find_unproven_host(hosts: Vec<String>, own: &[IpAddr]) -> Option<String> {
    let is_own = |ip: IpAddr| {
        let mut own = own.iter().map(IpAddr::to_canonical);
        own.any(|it| ip == it || (ip.is_loopback() && it.is_loopback()))
    };
    let mut hosts = hosts.into_iter();
    let unproven = hosts
        .by_ref()
        .take(MAX_NEW_HOSTS)
        .find(|host| host.contains('*') || !addresses_of(host).into_iter().any(is_own));
    unproven.or_else(|| hosts.next())
}

/// In the hosts of a join bundle, allows every name.
pub const ANY_HOST: &str = "*";

/// Returns one of `hosts` that the join `bundle` does not list, and that a server at `source` cannot prove to have.
/// Blocking (DNS).
pub fn find_unlisted_host(
    mut hosts: Vec<String>,
    bundle: &CertificateDer<'_>,
    source: IpAddr,
) -> Result<Option<String>, CredentialError> {
    let (listed, mut own) = (certified_hosts(bundle)?, vec![source]);
    hosts.retain(|it| !listed.contains(it) && !listed.contains(ANY_HOST));
    // A server on this very host may connect from another of its addresses than the one that its name resolves to.
    if UdpSocket::bind((source.to_canonical(), 0)).is_ok() {
        let name = local_hostname();
        own.extend(addresses_of(&name));
        own.push(Ipv4Addr::LOCALHOST.into());
        hosts.retain(|it| *it != name);
    }
    Ok(find_unproven_host(hosts, &own))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::KeyRequest;
    use crate::ca::tests::{Cluster, NOW, grant};
    use crate::identity::Role;

    #[test]
    fn a_renewal_adds_only_the_address_that_it_comes_from() {
        let current = Cluster::new(NOW).issue(Role::Datanode, 5, NOW);
        let unproven = |host: &str| {
            let hosts = ["127.0.0.1".to_owned(), host.to_owned()];
            let request =
                KeyRequest::generate(&grant(Role::Datanode, 6, NOW).subject, &hosts).unwrap();
            let new = new_hosts(request.der(), current.certificate()).unwrap();
            find_unproven_host(new, &[[10, 0, 0, 7].into()])
        };
        assert_eq!(unproven("10.0.0.7"), None);
        for host in ["10.0.0.8", "127.0.0.2", "*.example.com"] {
            assert_eq!(unproven(host).unwrap(), host);
        }
    }

    #[test]
    fn the_certificate_of_a_token_is_valid_for_no_host() {
        let token = Cluster::new(NOW).issue(Role::Token, 5, NOW);
        assert!(certified_hosts(token.certificate()).unwrap().is_empty());
    }
}
