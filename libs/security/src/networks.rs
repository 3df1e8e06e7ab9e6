//! Lists of IP networks in the configuration.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use ozone_config::{Config, ConfigError};

/// Configuration key of the networks whose Hadoop clients may claim a user name without proof.
pub const SIMPLE_NETWORKS: &str = "ozone.security.simple.networks";

/// A set of addresses. Loopback is a member only if it is listed.
#[derive(Debug, Clone, Default)]
pub struct Networks(pub(crate) Vec<IpNet>);

impl Networks {
    /// Reads [`SIMPLE_NETWORKS`].
    pub fn simple(config: &Config) -> Result<Self, ConfigError> {
        Self::from_config(config, SIMPLE_NETWORKS)
    }

    /// Reads the list under `key`.
    pub fn from_config(config: &Config, key: &'static str) -> Result<Self, ConfigError> {
        let expected = "addresses or networks, such as 10.1.0.0/16";
        let listed = config.get_list(key)?;
        let parsed = listed
            .iter()
            .map(|text| parse(text).ok_or_else(|| config.bad(key, text, expected)));
        parsed.collect::<Result<_, _>>().map(Self)
    }

    /// Whether a listed network has this address, which may be an IPv4 address in IPv6 form.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0
            .iter()
            .any(|network| network.contains(&address.to_canonical()))
    }
}

impl fmt::Display for Networks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<_> = self.0.iter().map(IpNet::to_string).collect();
        f.write_str(&all.join(", "))
    }
}

/// Parses a CIDR block or a single address.
pub(crate) fn parse(text: &str) -> Option<IpNet> {
    text.parse()
        .ok()
        .or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_addresses_are_members() {
        let read =
            |list: &str| Networks::simple(&Config::from_pairs([(SIMPLE_NETWORKS, list)]).unwrap());
        let listed = read("10.1.0.0/16, fd00::7").unwrap();
        for address in ["10.1.2.3", "::ffff:10.1.2.3", "fd00::7"] {
            assert!(listed.contains(address.parse().unwrap()), "{address}");
        }
        for address in ["10.2.0.1", "127.0.0.1", "::1", "fd00::8"] {
            assert!(!listed.contains(address.parse().unwrap()), "{address}");
        }
        for invalid in ["*", "10.1.0.0/33", "example.org"] {
            read(invalid).unwrap_err();
        }
    }
}
