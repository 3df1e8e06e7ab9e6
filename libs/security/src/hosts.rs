//! The host names and addresses in a server's certificate.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};

use rcgen::SanType;
use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use crate::ca::parse_request;
use crate::chain::parse;
use crate::credentials::CredentialError;

/// Maximum number of hosts that one renewal adds. Each costs SCM a DNS query.
const MAX_NEW_HOSTS: usize = 16;

/// Returns the hosts for which a certificate is valid.
pub(crate) fn certified_hosts(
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
pub(crate) fn canonical(host: &str) -> String {
    host.parse::<IpAddr>()
        .map_or_else(|_| host.to_owned(), |ip| ip.to_string())
}

/// Returns the hosts in a signing `request` (DER) that the caller's `current` certificate lacks.
pub fn new_hosts(
    request: &[u8],
    current: &CertificateDer<'_>,
) -> Result<Vec<String>, CredentialError> {
    let held = certified_hosts(current)?;
    let names = parse_request(request)?.params.subject_alt_names;
    let hosts = names.into_iter().map(|name| match name {
        SanType::DnsName(name) => name.as_str().to_owned(),
        SanType::IpAddress(ip) => ip.to_string(),
        other => format!("{other:?}"),
    });
    Ok(hosts.filter(|host| !held.contains(host)).collect())
}

/// Returns a host in a signing `request` (DER) that is neither in the caller's `current` certificate nor resolves to
/// the `source` address of its connection. Blocking (DNS).
pub fn find_unproven_host(
    request: &[u8],
    current: &CertificateDer<'_>,
    source: IpAddr,
) -> Result<Option<String>, CredentialError> {
    let source = source.to_canonical();
    let is_source = |ip: IpAddr| ip == source || (ip.is_loopback() && source.is_loopback());
    let is_proven = |host: &str| {
        (host, 0)
            .to_socket_addrs()
            .is_ok_and(|mut all| all.any(|it| is_source(it.ip())))
    };
    let mut new = new_hosts(request, current)?.into_iter();
    let unproven = new
        .by_ref()
        .take(MAX_NEW_HOSTS)
        .find(|host| host.contains('*') || !is_proven(host));
    Ok(unproven.or_else(|| new.next()))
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
            find_unproven_host(request.der(), current.certificate(), [10, 0, 0, 7].into()).unwrap()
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
