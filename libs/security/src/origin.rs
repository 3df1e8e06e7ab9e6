//! The address and the transport of an HTTP client, also behind trusted proxies.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use ozone_config::public::has_web_tls;
use ozone_config::{Config, ConfigError};

use crate::networks::Networks;

/// Where a request has come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Origin {
    /// `None` if a trusted proxy has sent an invalid one.
    pub address: Option<IpAddr>,
    /// Whether the client speaks TLS.
    pub is_secure: bool,
}

/// The proxies whose `X-Forwarded-*` headers count.
#[derive(Clone)]
pub struct Proxies {
    trusted: Networks,
    has_tls: bool,
}

/// Returns the items of a list in any number of headers, the last one first.
fn backwards<'h>(headers: &'h HeaderMap, name: &'static str) -> impl Iterator<Item = &'h [u8]> {
    let values = headers.get_all(name).into_iter().rev();
    values.flat_map(|it| {
        it.as_bytes()
            .rsplit(|byte| *byte == b',')
            .map(<[u8]>::trim_ascii)
    })
}

fn parse_address(item: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(item).ok()?;
    let with_port = || text.parse::<SocketAddr>().ok().map(|it| it.ip());
    text.parse().ok().or_else(with_port)
}

impl Proxies {
    /// Fails if the list of proxies is invalid.
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        Ok(Self {
            trusted: Networks::from_config(config, "ozone.s3g.trusted.proxies")?,
            has_tls: has_web_tls(config)?,
        })
    }

    /// Each proxy appends the address of its peer. The client may have forged all before the last untrusted one.
    pub fn origin(&self, peer: IpAddr, headers: &HeaderMap) -> Origin {
        let mut address = Some(peer);
        let mut forwarded = backwards(headers, "x-forwarded-for");
        while address.is_some_and(|it| self.trusted.contains(it))
            && let Some(item) = forwarded.next()
        {
            address = parse_address(item);
        }
        let schemes =
            backwards(headers, "x-forwarded-proto").filter(|_| self.trusted.contains(peer));
        let is_secure = schemes
            .map(|it| it.eq_ignore_ascii_case(b"https"))
            .reduce(|a, b| a && b);
        Origin {
            address,
            is_secure: is_secure.unwrap_or(self.has_tls),
        }
    }
}
