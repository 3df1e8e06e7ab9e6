//! Configuration from `ozone-site.xml`, the environment and `--set`, on top of built-in defaults.
//!
//! Later sources win: defaults, the [cluster's settings](cluster), the site file, `OZONE-SITE.XML_<key>=value` in the environment, `--set key=value`.
//! Loading validates everything: unknown keys, invalid values and undefined variables are errors that name their
//! source. One warning lists all keys that are set but have no effect.

mod address;
pub mod cluster;
mod disk_dir;
mod error;
mod ha;
pub mod ignored;
pub mod keys;
mod load;
mod nearest;
pub mod public;
mod restrictions;
pub mod topology;
pub mod trash;
mod values;
mod xml;

use std::collections::BTreeMap;

pub use address::{AddressError, HostPort, UnsafeListener, check_listener, listener_hint};
pub use disk_dir::{DiskDir, UnknownStorageType};
pub use error::{ConfigError, Source};
pub use ha::{ServiceNode, om_nodes, own_node, scm_addresses, scm_nodes, source_of_route};
pub use keys::{KEYS, KeySpec, Kind};
pub use load::ConfigSources;
pub use xml::format as format_site_file;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    value: String,
    source: Source,
}

/// A validated, immutable configuration. Reads are cheap.
#[derive(Debug, Clone, Default)]
pub struct Config {
    set: BTreeMap<String, Entry>,
}

impl Config {
    /// Loads and validates the configuration.
    pub fn load(sources: &ConfigSources) -> Result<Self, ConfigError> {
        load::load(sources)
    }

    /// Returns the defaults overridden by `pairs`.
    pub fn from_pairs<K, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Result<Self, ConfigError>
    where
        K: Into<String>,
        V: Into<String>,
    {
        Self::default().with(pairs)
    }

    /// Returns this configuration overridden by `pairs`.
    pub fn with<K, V>(&self, pairs: impl IntoIterator<Item = (K, V)>) -> Result<Self, ConfigError>
    where
        K: Into<String>,
        V: Into<String>,
    {
        let pairs = pairs.into_iter().map(|(k, v)| (k.into(), v.into()));
        load::overlay(self, pairs.collect(), &Source::CommandLine)
    }

    /// Returns a warning that lists the keys that are set but have no effect.
    pub fn warning(&self) -> Option<String> {
        let idle = |(key, _): &(&String, &Entry)| {
            keys::spec(key).is_none() && !key.contains(".proxyuser.")
        };
        let idle = self.set.iter().filter(idle);
        let named: Vec<_> = idle
            .map(|(key, entry)| match ignored::advice(key) {
                Some(advice) => {
                    format!("{key} ({}; no such timeout exists, {advice})", entry.source)
                }
                None => format!("{key} ({})", entry.source),
            })
            .collect();
        match named.is_empty() {
            true => None,
            false => Some(format!(
                "these configuration keys have no effect: {}",
                named.join(", ")
            )),
        }
    }

    /// Returns the value or default of a key or alias. A per-node name (`key.<service>.<node>`) does not fall back to
    /// the plain key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let Some(spec) = keys::spec(key) else {
            return self.set.get(key).map(|entry| entry.value.as_str());
        };
        let name = canonical(spec, key);
        match self.set.get(name.as_str()) {
            Some(entry) => Some(&entry.value),
            None if name == spec.name => spec.default,
            None => None,
        }
    }

    /// Returns the source of a key's value.
    pub fn source(&self, key: &str) -> &Source {
        let name = keys::spec(key).map_or_else(|| key.to_owned(), |spec| canonical(spec, key));
        self.set
            .get(name.as_str())
            .map_or(&Source::Default, |entry| &entry.source)
    }

    /// Returns whether the key is set explicitly.
    pub fn is_set(&self, key: &str) -> bool {
        !matches!(self.source(key), Source::Default)
    }

    /// Formats the keys that are set explicitly as a site file.
    pub fn to_site_file(&self) -> String {
        xml::format(
            self.set
                .iter()
                .map(|(key, entry)| (key.as_str(), entry.value.as_str())),
        )
    }

    /// Iterates over all keys that have a value or a default, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let defaults = KEYS
            .iter()
            .filter_map(|spec| Some((spec.name, spec.default?)));
        let set = self.set.iter().map(|(k, e)| (k.as_str(), e.value.as_str()));
        let all: BTreeMap<&str, &str> = defaults.chain(set).collect();
        all.into_iter()
    }

    /// The most specific name of `key` that is set: `key.<service>.<node>`, `key.<service>`, or
    /// else `key`.
    pub fn node_key(&self, key: &str, service: Option<&str>, node: Option<&str>) -> String {
        let Some(service) = service else {
            return key.to_owned();
        };
        let by_service = format!("{key}.{service}");
        let by_node = node.map(|node| format!("{by_service}.{node}"));
        by_node
            .into_iter()
            .chain([by_service])
            .find(|name| self.is_set(name))
            .unwrap_or_else(|| key.to_owned())
    }
}

/// Resolves an alias to the key's canonical name, keeping any node suffix.
fn canonical(spec: &KeySpec, used: &str) -> String {
    let alias = spec
        .aliases
        .iter()
        .find(|alias| used == **alias || used.starts_with(&format!("{alias}.")));
    match alias {
        Some(alias) => format!("{}{}", spec.name, &used[alias.len()..]),
        None => used.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn all_defaults_are_valid() {
        for spec in KEYS {
            if let Some(default) = spec.default {
                values::check(spec, spec.name, default, &Source::Default).unwrap();
            }
            assert!(!spec.doc.is_empty(), "{}", spec.name);
            if let Some(fallback) = spec.fallback {
                assert!(keys::spec(fallback.key).is_some(), "{}", spec.name);
            }
        }
    }

    #[test]
    fn names_are_unique() {
        let mut names: Vec<_> = KEYS
            .iter()
            .flat_map(|s| s.aliases.iter().chain([&s.name]))
            .collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
    }

    #[test]
    fn explicit_values_override_defaults() {
        let config = Config::from_pairs([("ozone.scm.block.size", "64MB")]).unwrap();
        assert_eq!(config.get_size("ozone.scm.block.size").unwrap(), 64 << 20);
        assert_eq!(
            config.get_size("ozone.scm.container.size").unwrap(),
            5 << 30
        );
        let all: BTreeMap<_, _> = config.iter().collect();
        assert_eq!(all["ozone.scm.block.size"], "64MB");
        assert_eq!(all["ozone.scm.container.size"], "5GB");
    }

    #[test]
    fn an_alias_sets_the_key() {
        let config = Config::from_pairs([("ozone.metadata.dir", "/m")]).unwrap();
        assert_eq!(config.get("ozone.metadata.dirs"), Some("/m"));
        assert_eq!(config.get("ozone.metadata.dir"), Some("/m"));
        let clash = [("ozone.metadata.dir", "/m"), ("ozone.metadata.dirs", "/n")];
        assert!(matches!(
            Config::from_pairs(clash),
            Err(ConfigError::AliasConflict { .. })
        ));
    }

    #[test]
    fn directories_fall_back_as_documented() {
        let config = Config::from_pairs([("ozone.metadata.dirs", "/m")]).unwrap();
        let dir = |config: &Config, key| config.get_dir(key).unwrap();
        assert_eq!(dir(&config, "ozone.om.db.dirs"), PathBuf::from("/m"));
        assert_eq!(
            dir(&config, "ozone.om.ratis.storage.dir"),
            PathBuf::from("/m/ratis")
        );
        assert_eq!(
            dir(&config, "ozone.scm.ratis.storage.dir"),
            PathBuf::from("/m/scm-ha")
        );
        assert_eq!(dir(&config, "hdds.scm.ca.location"), PathBuf::from("/m"));
        let config = config.with([("hdds.scm.metadata.dirs", "/s")]).unwrap();
        assert_eq!(dir(&config, "hdds.scm.ca.location"), PathBuf::from("/s"));
        let config = config.with([("hdds.scm.ca.location", "/ca")]).unwrap();
        assert_eq!(dir(&config, "hdds.scm.ca.location"), PathBuf::from("/ca"));
    }

    #[test]
    fn an_unset_directory_reports_its_fallback_chain() {
        let error = Config::default()
            .get_dir("hdds.scm.ca.location")
            .unwrap_err();
        let text = error.to_string();
        for key in [
            "hdds.scm.ca.location",
            "hdds.scm.metadata.dirs",
            "ozone.metadata.dirs",
        ] {
            assert!(text.contains(key), "{text}");
        }
    }

    #[test]
    fn disks_take_a_storage_type_prefix() {
        let config = Config::from_pairs([("hdds.datanode.dir", "[SSD]/a, /b")]).unwrap();
        let want = [PathBuf::from("/a"), PathBuf::from("/b")];
        assert_eq!(config.get_dirs("hdds.datanode.dir").unwrap(), want);
        let disks = config.get_disks("hdds.datanode.dir").unwrap();
        assert_eq!(
            Vec::from_iter(disks.iter().map(DiskDir::to_string)),
            ["[SSD]/a", "/b"]
        );
        "[SDD]/a".parse::<DiskDir>().unwrap_err();
    }

    #[test]
    fn per_node_keys_fall_back_to_the_service_and_then_to_the_plain_key() {
        let config = Config::from_pairs([
            ("ozone.om.address.s1.om1", "h1:1"),
            ("ozone.om.address.s1", "h0:1"),
        ])
        .unwrap();
        let name = |node| config.node_key("ozone.om.address", Some("s1"), Some(node));
        assert_eq!(
            config.get_address(&name("om1")).unwrap().to_string(),
            "h1:1"
        );
        assert_eq!(
            config.get_address(&name("om2")).unwrap().to_string(),
            "h0:1"
        );
        let other = config.node_key("ozone.om.address", Some("s2"), Some("om1"));
        assert_eq!(
            config.get_address(&other).unwrap(),
            HostPort::new("127.0.0.1", 9862)
        );
    }

    #[test]
    fn invalid_values_report_the_expected_format() {
        let cases = [
            ("ozone.scm.block.size", "big", "256MB"),
            ("hdds.heartbeat.interval", "3 parsecs", "30s"),
            ("ozone.acl.enabled", "yes", "true or false"),
            ("ozone.om.ratis.port", "-1", "whole number"),
            ("ozone.om.address", "a b", "host:port"),
            ("ozone.metadata.dirs", "relative/path", "absolute"),
            (
                "ozone.default.bucket.layout",
                "FSO",
                "FILE_SYSTEM_OPTIMIZED",
            ),
            ("hdds.scm.safemode.threshold.pct", "2", "between 0 and 1"),
        ];
        for (key, value, right) in cases {
            let text = Config::from_pairs([(key, value)]).unwrap_err().to_string();
            assert!(text.contains(right) && text.contains(key), "{text}");
        }
    }

    #[test]
    fn zero_is_rejected_for_keys_that_must_be_positive() {
        for (key, value, right) in [
            ("ozone.scm.block.size", "0", "256MB"),
            ("ozone.scm.chunk.size", "0KB", "4MB"),
            ("ozone.client.write.timeout", "0ms", "30s"),
            ("ozone.client.read.timeout", "0s", "30s"),
            ("hdds.heartbeat.interval", "0s", "3s"),
            ("ozone.om.snapshot.diff.max.page.size", "0", "5000"),
        ] {
            let text = Config::from_pairs([(key, value)]).unwrap_err().to_string();
            assert!(text.contains(key) && text.contains(right), "{text}");
            assert!(text.contains("above 0"), "{text}");
        }
        for (key, value) in [
            ("ozone.om.ratis.port", "0"),
            ("hdds.datanode.volume.min.free.space", "0"),
            ("ozone.om.freed.block.grace", "0s"),
        ] {
            Config::from_pairs([(key, value)]).unwrap();
        }
    }

    #[test]
    fn unknown_keys_fail_and_ignored_keys_warn() {
        let error = Config::from_pairs([("ozone.om.adress", "h")]).unwrap_err();
        assert!(error.to_string().contains("ozone.om.address"), "{error}");
        let config = Config::from_pairs([("ozone.recon.https-address", "h:1")]).unwrap();
        let warning = config.warning().unwrap();
        assert!(warning.contains("ozone.recon.https-address"), "{warning}");
        assert_eq!(config.get("ozone.recon.https-address"), Some("h:1"));
    }

    #[test]
    fn one_warning_names_every_key_that_changes_nothing() {
        let quiet = Config::from_pairs([
            ("ozone.om.address", "h:1"),
            ("ozone.default.bucket.layout", "OBJECT_STORE"),
        ]);
        assert_eq!(quiet.unwrap().warning(), None);
        let config = Config::from_pairs([
            ("ozone.client.checksum.type", "MD5"),
            ("ozone.recon.om.db.dir", "/r"),
            ("ozone.om.address", "h:1"),
        ]);
        let warning = config.unwrap().warning().unwrap();
        assert!(warning.contains("ozone.client.checksum.type (command line)"));
        assert!(warning.contains("ozone.recon.om.db.dir"), "{warning}");
        assert!(!warning.contains("ozone.om.address"), "{warning}");
    }

    #[test]
    fn a_ratis_timeout_takes_effect_or_its_warning_names_the_key_to_use() {
        let warning = |key: &str| Config::from_pairs([(key, "9s")]).unwrap().warning();
        for key in [
            "ozone.om.ratis.server.request.timeout",
            "ozone.scm.ha.ratis.request.timeout",
            "hdds.ratis.raft.server.rpc.request.timeout",
        ] {
            assert_eq!(warning(key), None);
        }
        for key in [
            "ozone.om.ratis.server.failure.timeout.duration",
            "ozone.scm.ha.ratis.server.failure.timeout",
            "hdds.ratis.raft.server.rpc.slowness.timeout",
            "hdds.ratis.raft.server.notification.no-leader.timeout",
            "hdds.ratis.raft.server.watch.timeout",
            "hdds.ratis.raft.client.rpc.request.timeout",
        ] {
            let text = warning(key).unwrap();
            let (_, other) = text.trim_end_matches(')').rsplit_once("use ").unwrap();
            assert!(keys::spec(other).is_some(), "{text}");
        }
    }

    #[test]
    fn variables_expand_to_other_keys() {
        let config = Config::from_pairs([
            ("ozone.metadata.dirs", "/m"),
            ("ozone.om.db.dirs", "${ozone.metadata.dirs}/om"),
        ])
        .unwrap();
        assert_eq!(config.get("ozone.om.db.dirs"), Some("/m/om"));
        let later = config.with([("ozone.metadata.dirs", "/n")]).unwrap();
        assert_eq!(later.get("ozone.metadata.dirs"), Some("/n"));
        for bad in ["${no.such.key}/x", "${ozone.om.db.dirs}"] {
            let pairs = [("ozone.om.db.dirs", bad)];
            assert!(matches!(
                Config::from_pairs(pairs),
                Err(ConfigError::Expansion { .. })
            ));
        }
    }
}
