//! The public names and addresses of S3 and the console (docs/operations/security.md).

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::cluster::refusal;
use super::{Config, ConfigError, HostPort};

/// The configuration key that turns on HTTPS for the gateways and the console.
pub const TLS_KEY: &str = "ozone.web.tls.enabled";

/// A service that users reach over HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    S3,
    Console,
}

impl Endpoint {
    pub const ALL: [Self; 2] = [Self::S3, Self::Console];

    /// Returns the key of its name, which is a setting of the cluster.
    pub fn name_key(self) -> &'static str {
        match self {
            Self::S3 => "ozone.web.public.s3.name",
            Self::Console => "ozone.web.public.console.name",
        }
    }

    /// Returns the key of its public address on this host.
    pub fn address_key(self) -> &'static str {
        match self {
            Self::S3 => "ozone.host.public.s3.address",
            Self::Console => "ozone.host.public.console.address",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::S3 => 9878,
            Self::Console => 9888,
        }
    }

    /// Returns its public name, spelled as in a certificate. Fails unless that is a DNS name or an IP address.
    pub fn name(self, config: &Config) -> Result<Option<HostPort>, ConfigError> {
        let (key, port) = (self.name_key(), self.default_port());
        match config.get_str(key)? {
            "" if self == Self::S3 => Ok(None),
            "" => Ok(Self::S3.name(config)?.map(|it| it.with_port(port))),
            text => parse_name(text, port).map(Some).ok_or_else(|| {
                refusal(
                    key,
                    format!("({text}) must be NAME[:PORT], such as s3.example.com:443"),
                )
            }),
        }
    }

    /// Returns where it listens besides its usual address. Fails unless that is an IP address.
    pub fn address(self, config: &Config) -> Result<Option<SocketAddr>, ConfigError> {
        let port = self.name(config)?.map_or(self.default_port(), |it| it.port);
        match config.get_str(self.address_key())? {
            "" if self == Self::S3 => Ok(None),
            "" => Ok(Self::S3.address(config)?.map(|it| (it.ip(), port).into())),
            text => {
                let parsed = text
                    .parse()
                    .or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, port)));
                parsed
                    .ok()
                    .filter(|it| it.port() != 0)
                    .map(Some)
                    .ok_or_else(|| {
                        let reason = format!("({text}) must be IP[:PORT], such as 192.0.2.1:443");
                        refusal(self.address_key(), reason)
                    })
            }
        }
    }

    /// Returns the URL of its public name, without a path. Port 443 means HTTPS, also if only a proxy speaks it.
    pub fn url(self, config: &Config) -> Result<Option<String>, ConfigError> {
        let has_tls = has_web_tls(config)?;
        Ok(self
            .name(config)?
            .map(|name| match name.to_string().strip_suffix(":443") {
                Some(host) => format!("https://{host}"),
                None if has_tls => format!("https://{name}"),
                None => format!("http://{name}"),
            }))
    }
}

/// Returns the usual addresses of the S3 gateway, HttpFS and the console.
pub fn web_listeners(config: &Config) -> Result<[HostPort; 3], ConfigError> {
    Ok([
        config.get_address("ozone.s3g.http-address")?,
        config.get_address("ozone.httpfs.http-address")?,
        config.get_address("ozone.recon.http-address")?,
    ])
}

/// Whether those three serve HTTPS. Their requests carry secrets and data, so a secure cluster sends plain HTTP over a
/// network only if the operator has asked for that.
pub fn has_web_tls(config: &Config) -> Result<bool, ConfigError> {
    if config.is_set(TLS_KEY) || !config.get_bool("ozone.security.enabled")? {
        return config.get_bool(TLS_KEY);
    }
    let mut hosts = Vec::from(web_listeners(config)?.map(|it| it.host));
    for endpoint in Endpoint::ALL {
        hosts.extend(endpoint.address(config)?.map(|it| it.ip().to_string()));
    }
    let is_loopback = |host: &String| {
        host == "localhost"
            || host
                .parse()
                .is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    };
    Ok(!hosts.iter().all(is_loopback))
}

/// Returns the public names without their ports. Fails like [`Endpoint::name`].
pub fn hosts(config: &Config) -> Result<BTreeSet<String>, ConfigError> {
    let names = Endpoint::ALL
        .into_iter()
        .filter_map(|it| it.name(config).transpose());
    names.map(|name| Ok(name?.host)).collect()
}

/// Whether a listener on `one` also receives the connections to `other`.
pub fn includes(one: SocketAddr, other: SocketAddr) -> bool {
    let is_any = one.ip().is_unspecified() && (one.is_ipv6() || other.is_ipv4());
    one.port() == other.port() && (is_any || one.ip() == other.ip())
}

fn parse_name(text: &str, default_port: u16) -> Option<HostPort> {
    let parsed = HostPort::parse_with(text, default_port).ok();
    let HostPort { host, port } = parsed.filter(|it| it.port != 0 && !text.starts_with(':'))?;
    if let Ok(ip) = host.parse::<IpAddr>() {
        return (!ip.is_unspecified()).then(|| HostPort::new(ip.to_string(), port));
    }
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    let is_numeric = host
        .rsplit('.')
        .next()?
        .bytes()
        .all(|it| it.is_ascii_digit());
    (host.len() < 254 && !is_numeric && host.split('.').all(is_label))
        .then(|| HostPort::new(host.to_ascii_lowercase(), port))
}

#[cfg(test)]
mod tests {
    use super::Endpoint::{Console, S3};
    use super::*;

    #[test]
    fn the_console_shares_the_host_of_s3_but_not_its_port() {
        let config = Config::from_pairs([
            ("ozone.web.tls.enabled", "true"),
            (S3.name_key(), "S3.Example.com:443"),
            (S3.address_key(), "2001:db8::1"),
        ])
        .unwrap();
        let url = |it: Endpoint| it.url(&config).unwrap().unwrap();
        assert_eq!(url(S3), "https://s3.example.com");
        assert_eq!(url(Console), "https://s3.example.com:9888");
        let address = |it: Endpoint| it.address(&config).unwrap().unwrap().to_string();
        assert_eq!(address(S3), "[2001:db8::1]:443");
        assert_eq!(address(Console), "[2001:db8::1]:9888");
    }

    #[test]
    fn a_name_that_no_client_could_verify_is_refused() {
        for name in "https://a.b *.a.b a..b -a.b ä.b a.b:0 :443 0.0.0.0 10.0.0.256".split(' ') {
            let config = Config::from_pairs([(Console.name_key(), name)]).unwrap();
            assert!(hosts(&config).is_err(), "{name}");
        }
    }

    #[test]
    fn a_secure_cluster_has_https_beyond_loopback_unless_that_is_turned_off() {
        let secure = Config::from_pairs([("ozone.security.enabled", "true")]).unwrap();
        assert!(!has_web_tls(&secure).unwrap());
        for (key, address, expected) in [
            ("ozone.s3g.http-address", "0.0.0.0:9878", true),
            ("ozone.httpfs.http-address", "gateway.example.com", true),
            ("ozone.recon.http-address", "192.0.2.1:9888", true),
            ("ozone.s3g.http-address", "localhost:9878", false),
            ("ozone.recon.http-address", "[::1]:9888", false),
        ] {
            let config = secure.with([(key, address)]).unwrap();
            assert_eq!(has_web_tls(&config).unwrap(), expected, "{key}={address}");
            let plain = config.with([("ozone.web.tls.enabled", "false")]).unwrap();
            assert!(!has_web_tls(&plain).unwrap());
        }
    }
}
