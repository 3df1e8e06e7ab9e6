//! Keeps web pages out. A browser lends them its address and its Kerberos ticket.

use std::net::IpAddr;

use http::{HeaderMap, header};
use ozone_config::HostPort;

use crate::error::{Exception, Result};

pub(super) const HOSTS_KEY: &str = "ozone.httpfs.hosts";

/// Refuses a request that a page has caused. The gateway serves no page, so each is from another site.
pub(super) fn check_initiator(headers: &HeaderMap) -> Result<()> {
    let is_of_page = headers
        .get("sec-fetch-site")
        .is_some_and(|site| site != "none");
    if is_of_page || headers.contains_key(header::ORIGIN) {
        return Err(Exception::AccessControl
            .with("HttpFS serves no requests of web pages: enter the address by hand"));
    }
    Ok(())
}

/// Refuses a foreign host name. Its owner can point it at this gateway, and then read the replies (DNS rebinding).
pub(super) fn check_host(headers: &HeaderMap, own_names: &[String]) -> Result<()> {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default();
    let is_own = |name: &str| {
        name.parse::<IpAddr>().is_ok() || own_names.iter().any(|own| own.eq_ignore_ascii_case(name))
    };
    if HostPort::parse_with(host, 0).is_ok_and(|address| is_own(&address.host)) {
        return Ok(());
    }
    Err(Exception::AccessControl.with(format!(
        "HttpFS does not know itself as {host:?}: use its IP address, or add the name to {HOSTS_KEY}"
    )))
}
