//! Addresses: `[o3://[host[:port] | service]/]volume/bucket/key`.
//!
//! `?`, `#` and `%` are ordinary characters. A leading slash is ignored, as is a trailing slash after a volume or
//! bucket.

use ozone_client::objects::KeyName;
use ozone_client::wire::version::{self, VersionId};
use ozone_config::{Config, HostPort};

use crate::error::{CliError, Result};

const SCHEME: &str = "o3";
/// The OM port for an address that has none.
const OM_PORT: u16 = 9862;

const SERVICE_IDS: &str = "ozone.om.service.ids";
const CHOSEN_SERVICE: &str = "ozone.om.internal.service.id";
const OM_ADDRESS: &str = "ozone.om.address";

/// A parsed address. Omitted parts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// `host`, `host:port` or the id of an OM service.
    server: String,
    volume: String,
    bucket: String,
    key: String,
    /// Whether the user has given a path in a mount.
    pub(crate) is_from_mount: bool,
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (server, path) = split_server(text)?;
        let path = path.strip_prefix('/').unwrap_or(path);
        let mut parts = path.splitn(3, '/').map(str::to_owned);
        let mut part = || parts.next().unwrap_or_default();
        Ok(Self {
            server: server.to_owned(),
            volume: part(),
            bucket: part(),
            key: part(),
            is_from_mount: false,
        })
    }

    /// Returns volume, bucket and key, of which any may be empty.
    pub fn parts(&self) -> KeyName<'_> {
        KeyName {
            volume: &self.volume,
            bucket: &self.bucket,
            key: &self.key,
        }
    }

    /// Checks that the address has no volume, bucket or key.
    pub(crate) fn check_root(&self) -> Result<()> {
        if self.volume.is_empty() && self.bucket.is_empty() && self.key.is_empty() {
            return Ok(());
        }
        Err(CliError::Address(
            "Invalid URI. Volume/bucket/key elements should not been used",
        ))
    }

    /// Returns the volume. Fails if it is missing or followed by a bucket or key.
    pub(crate) fn volume(&self) -> Result<&str> {
        if self.volume.is_empty() {
            return Err(CliError::Address("Volume name is required"));
        }
        if !self.bucket.is_empty() || !self.key.is_empty() {
            return Err(CliError::Address(
                "Invalid volume name. Delimiters (/) not allowed in volume name",
            ));
        }
        Ok(&self.volume)
    }

    /// Returns the volume and bucket. Fails if either is missing or a key follows.
    pub(crate) fn bucket(&self) -> Result<(&str, &str)> {
        if self.is_from_mount && !self.key.is_empty() {
            return Err(CliError::Argument(format!(
                "this command is for a whole bucket, not for {} in it: name {}/{}",
                self.key, self.volume, self.bucket
            )));
        }
        if !self.key.is_empty() {
            return Err(CliError::Address(
                "Invalid bucket name. Delimiters (/) not allowed in bucket name",
            ));
        }
        if self.volume.is_empty() {
            return Err(CliError::Address("Volume name is required"));
        }
        if self.bucket.is_empty() {
            return Err(CliError::Address("Bucket name is required."));
        }
        Ok((&self.volume, &self.bucket))
    }

    /// Returns the volume and the optional bucket. Fails if a key follows.
    pub(crate) fn volume_or_bucket(&self) -> Result<(&str, Option<&str>)> {
        if self.bucket.is_empty() {
            return Ok((self.volume()?, None));
        }
        let (volume, bucket) = self.bucket()?;
        Ok((volume, Some(bucket)))
    }

    /// Returns the volume, optional bucket and key prefix to list. The prefix is empty unless the address has the form
    /// `volume/bucket/.snapshot/name`.
    pub(crate) fn listable(&self) -> Result<(&str, Option<&str>, String)> {
        let rest = self.key.trim_end_matches('/');
        let snapshot = rest.strip_prefix(".snapshot/");
        if let Some(name) = snapshot.filter(|name| !name.is_empty() && !name.contains('/')) {
            let snapshot_prefix = format!(".snapshot/{name}/");
            return Ok((&self.volume, Some(&self.bucket), snapshot_prefix));
        }
        let (volume, bucket) = self.volume_or_bucket()?;
        Ok((volume, bucket, String::new()))
    }

    pub(crate) fn key(&self) -> Result<KeyName<'_>> {
        if self.key.is_empty() {
            return Err(CliError::Address("Key name is missing."));
        }
        if self.volume.is_empty() {
            return Err(CliError::Address("Volume name is missing"));
        }
        if self.bucket.is_empty() {
            return Err(CliError::Address("Bucket name is missing"));
        }
        Ok(self.parts())
    }

    /// Resolves `.` and `..` in the key. Fails if the result is not below the bucket.
    pub(crate) fn without_dots(self) -> Result<Self> {
        let outside = || {
            CliError::Argument(format!(
                "Invalid KeyPath {}: name a key inside the bucket",
                self.key
            ))
        };
        let mut names = Vec::new();
        for name in self.key.split('/') {
            match name {
                "" | "." => {}
                ".." => drop(names.pop().ok_or_else(outside)?),
                name => names.push(name),
            }
        }
        let key = Some(names.join("/"))
            .filter(|key| !key.is_empty())
            .ok_or_else(outside)?;
        Ok(Self { key, ..self })
    }

    /// Makes the key name one of its versions.
    pub(crate) fn with_version(mut self, id: Option<VersionId>) -> Self {
        if let Some(id) = id {
            self.key = version::address(&self.key, id);
        }
        self
    }

    /// Qualifies `key` with the volume and bucket of this address.
    pub(crate) fn key_in_bucket<'a>(&'a self, key: &'a str) -> Result<KeyName<'a>> {
        let (volume, bucket) = self.bucket()?;
        Ok(KeyName {
            volume,
            bucket,
            key,
        })
    }

    /// Returns `config` adjusted to reach the cluster in this address.
    pub(crate) fn apply_to(&self, config: &Config) -> Result<Config> {
        config_for(&self.server, config)
    }
}

/// Returns `config` adjusted to reach `server`: `host`, `host:port` or an OM service id. An empty string selects the
/// configured cluster.
pub fn config_for(server: &str, config: &Config) -> Result<Config> {
    let services = config.get_list(SERVICE_IDS)?;
    if server.is_empty() {
        let ambiguous = services.len() > 1 && config.get_str(CHOSEN_SERVICE)?.is_empty();
        return match ambiguous {
            false => Ok(config.clone()),
            true => Err(CliError::Address(
                "Service ID or host name must not be omitted when multiple \
                 ozone.om.service.ids is defined.",
            )),
        };
    }
    let host = HostPort::parse_with(server, OM_PORT)?;
    if !services.contains(&host.host) {
        let server = host.to_string();
        let pairs = [
            (SERVICE_IDS, ""),
            (CHOSEN_SERVICE, ""),
            (OM_ADDRESS, &server),
        ];
        return Ok(config.with(pairs)?);
    }
    if host.host != server {
        return Err(CliError::ServiceWithPort { service: host.host });
    }
    Ok(config.with([(CHOSEN_SERVICE, &host.host)])?)
}

/// Splits an address into server and path. Only a colon before the first slash ends a scheme.
fn split_server(text: &str) -> Result<(&str, &str)> {
    let (scheme, rest) = match text.split_once(':') {
        Some((scheme, rest)) if !scheme.contains('/') => (scheme, rest),
        _ => return Ok(("", text)),
    };
    if scheme != SCHEME {
        let scheme = scheme.to_owned();
        return Err(CliError::Scheme { scheme });
    }
    let Some(rest) = rest.strip_prefix("//") else {
        return Ok(("", rest));
    };
    Ok(rest.split_once('/').unwrap_or((rest, "")))
}

#[cfg(test)]
mod tests {
    use ozone_config::om_nodes;

    use super::*;

    fn parts(text: &str) -> [String; 4] {
        let address = Address::parse(text).unwrap();
        [address.server, address.volume, address.bucket, address.key]
    }

    fn refusal<T: std::fmt::Debug>(outcome: Result<T>) -> String {
        outcome.unwrap_err().to_string()
    }

    fn oms(text: &str, config: &Config) -> Result<Vec<String>> {
        let config = Address::parse(text)?.apply_to(config)?;
        let nodes = om_nodes(&config)?;
        Ok(nodes.iter().map(|node| node.address.to_string()).collect())
    }

    fn two_services() -> Config {
        Config::from_pairs([
            ("ozone.om.service.ids", "s1,s2"),
            ("ozone.om.nodes.s1", "a"),
            ("ozone.om.address.s1.a", "h1"),
            ("ozone.om.nodes.s2", "a"),
            ("ozone.om.address.s2.a", "h2"),
        ])
        .unwrap()
    }

    #[test]
    fn scheme_host_and_leading_slash_may_be_left_out() {
        let whole = ["", "vol", "bucket", "a/b/c"];
        for text in [
            "vol/bucket/a/b/c",
            "/vol/bucket/a/b/c",
            "o3:///vol/bucket/a/b/c",
            "o3:/vol/bucket/a/b/c",
        ] {
            assert_eq!(parts(text), whole, "{text}");
        }
        assert_eq!(parts("o3://om:9862/vol"), ["om:9862", "vol", "", ""]);
        assert_eq!(parts("o3://om"), ["om", "", "", ""]);
        assert_eq!(parts("/"), ["", "", "", ""]);
    }

    #[test]
    fn special_characters_belong_to_the_key() {
        let key = "a?b#c%20d:e//f/";
        assert_eq!(parts(&format!("vol/bucket/{key}"))[3], key);
    }

    #[test]
    fn a_slash_after_a_volume_or_bucket_changes_nothing() {
        assert_eq!(
            Address::parse("o3://om/vol/").unwrap().volume().unwrap(),
            "vol"
        );
        let bucket = Address::parse("/vol/bucket/").unwrap();
        assert_eq!(bucket.bucket().unwrap(), ("vol", "bucket"));
    }

    #[test]
    fn other_schemes_are_refused() {
        for text in ["ofs://om/vol/bucket", "s3://vol/bucket/key", "hdfs:/x"] {
            assert!(
                refusal(Address::parse(text)).starts_with("Invalid URI"),
                "{text}"
            );
        }
    }

    #[test]
    fn missing_or_extra_parts_give_ozones_error_messages() {
        let parse = |text| Address::parse(text).unwrap();
        assert_eq!(refusal(parse("/").volume()), "Volume name is required");
        assert_eq!(refusal(parse("vol").bucket()), "Bucket name is required.");
        assert_eq!(refusal(parse("vol/bucket").key()), "Key name is missing.");
        assert_eq!(
            refusal(parse("vol/bucket/key").bucket()),
            "Invalid bucket name. Delimiters (/) not allowed in bucket name"
        );
        assert_eq!(
            refusal(parse("vol").check_root()),
            "Invalid URI. Volume/bucket/key elements should not been used"
        );
        assert!(parse("vol/bucket").volume().is_err());
        assert!(parse("vol//key").key().is_err());
    }

    #[test]
    fn a_host_overrides_the_configured_om() {
        let config = Config::from_pairs([("ozone.om.address", "om:1")]).unwrap();
        assert_eq!(oms("vol", &config).unwrap(), ["om:1"]);
        assert_eq!(oms("o3:///vol", &config).unwrap(), ["om:1"]);
        assert_eq!(oms("o3://other/vol", &config).unwrap(), ["other:9862"]);
        assert_eq!(oms("o3://other:7/vol", &config).unwrap(), ["other:7"]);
        assert_eq!(oms("o3://h9/vol", &two_services()).unwrap(), ["h9:9862"]);
        assert!(oms("o3://h:x/vol", &config).is_err());
    }

    #[test]
    fn a_service_id_is_required_if_several_are_configured() {
        let config = two_services();
        assert_eq!(oms("o3://s2/vol", &config).unwrap(), ["h2:9862"]);
        let ambiguous = refusal(oms("vol", &config));
        assert_eq!(
            ambiguous,
            "Service ID or host name must not be omitted when multiple \
             ozone.om.service.ids is defined."
        );
        assert!(refusal(oms("o3://s1:9862/vol", &config)).contains("port"));
    }
}
