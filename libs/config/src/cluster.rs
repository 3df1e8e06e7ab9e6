//! The settings that a cluster stores for all its hosts (docs/design/metadata.md): their keys, their rules, and a host's copy of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Config, ConfigError, Entry, Kind, Source, keys, public, xml};
use ozone_common::names::validate_volume_name;

/// Values by key.
pub type Values = BTreeMap<String, String>;

/// The file that `ozone init` and `ozone join` generate beside the site file.
pub const HOST_FILE: &str = "host.xml";
/// Set only on the hosts of `ozone init` and `ozone join`.
const MEMBERS_KEY: &str = "ozone.host.members.file";
/// Beside the file of the members.
const COPY_FILE: &str = "settings.xml";
const MAX_VALUE_BYTES: usize = 4 << 10;
/// Each service reports its settings periodically.
const MAX_TOTAL_BYTES: usize = 16 << 10;
const PROXY_PREFIXES: [&str; 2] = ["hadoop.proxyuser.", "httpfs.proxyuser."];

/// Parts of the keys that belong to a host, besides addresses and directories. They name the host, lead it to its cluster,
/// name a program that root would run, or stand for an option of a command.
#[rustfmt::skip]
const OF_HOST: &[&str] = &[
    "ozone.host.", "ozone.rack", "ozone.machine", "net.topology.", ".hostname", ".address", ".port", ".node.id", ".service.id", "ozone.scm.names",
    ".init.default.", "ozone.security.enabled", "hdds.grpc.tls.", "ozone.security.join.", "ozone.security.client.", "fs.defaultFS",
    "ozone.replication",
];

/// Parts of the keys that decide about rights, keys, backups or the survival of data.
#[rustfmt::skip]
const CRITICAL: &[&str] = &[
    "administrators", ".acl.", ".security.", ".kerberos.", ".proxyuser.", ".trusted.", ".protection", ".x509.", ".secret.",
    ".token.", ".tls.", ".encryption.", ".backup.", ".audit.", ".lifecycle.", ".trash.", ".expire.", ".hold.", ".freed.",
    ".default.replication", ".min.replication", ".volume.name", ".access.mode", "httpfs.hosts",
    ".session.lifetime", ".tracing.endpoint", ".metrics.users", ".public.",
];

const ALL: &[&str] = &["scm", "datanode", "om", "s3g", "recon", "httpfs", "mount"];
const MANAGERS: &[&str] = &["scm", "om"];

/// The beginning of a key, and the processes that read it at their start. The first match applies.
#[rustfmt::skip]
const READERS: &[(&str, &[&str])] = &[
    ("ozone.acl.", &["om"]),
    ("ozone.administrators", &[]),
    ("ozone.audit.", &["scm", "om", "s3g", "recon", "httpfs"]),
    ("ozone.backup.", MANAGERS),
    ("ozone.block.", MANAGERS),
    ("ozone.client.", &["s3g", "recon", "httpfs", "mount"]),
    ("ozone.default.", &["om"]),
    ("ozone.filesystem.", &["om"]),
    ("ozone.doctor.", &[]),
    ("ozone.httpfs.", &["httpfs"]),
    ("ozone.lifecycle.", &["om"]),
    ("ozone.manager.", &["om"]),
    ("ozone.metadata.", MANAGERS),
    ("ozone.om.enable.ofs.", &["httpfs"]),
    ("ozone.om.", &["om"]),
    ("ozone.readonly.", &[]),
    ("ozone.recon.", &["recon"]),
    ("ozone.s3.administrators", &[]),
    ("ozone.s3.", &["om"]),
    ("ozone.s3g.trusted.", &["s3g", "recon"]),
    ("ozone.s3g.volume.", &["s3g", "recon"]),
    ("ozone.s3g.", &["s3g"]),
    ("ozone.scm.block.", ALL),
    ("ozone.scm.chunk.", ALL),
    ("ozone.scm.container.", &["scm", "datanode", "om"]),
    ("ozone.scm.", &["scm"]),
    ("ozone.security.simple.", &["datanode", "om", "httpfs"]),
    ("ozone.server.", &["scm", "om", "httpfs"]),
    ("ozone.snapshot.", &["om"]),
    ("ozone.web.", &["s3g", "recon", "httpfs"]),
    ("hadoop.proxyuser.", &["om"]),
    ("hadoop.rpc.", &["om"]),
    ("hadoop.security.key.", &["om"]),
    ("hdds.block.", &["om"]),
    ("hdds.container.", &["datanode"]),
    ("hdds.datanode.", &["datanode"]),
    ("hdds.heartbeat.", &["scm", "datanode"]),
    ("hdds.ratis.", &["datanode"]),
    ("hdds.scm.", &["scm"]),
    ("hdds.secret.", &["scm"]),
    ("hdds.x509.renew.", ALL),
    ("hdds.x509.", &["scm"]),
    ("httpfs.", &["httpfs"]),
    ("fs.trash.interval", &["om", "httpfs"]),
    ("fs.trash.", &["om"]),
    ("ozone.fs.trash.interval", &["om", "httpfs"]),
    ("ozone.fs.trash.", &["om"]),
];

/// The first of each pair must not exceed the second.
#[rustfmt::skip]
const ORDERED: &[(&str, &str)] = &[
    ("hdds.heartbeat.interval", "ozone.scm.stale.node.interval"),
    ("ozone.scm.stale.node.interval", "ozone.scm.dead.node.interval"),
    ("ozone.scm.block.size", "ozone.scm.container.size"),
    ("hdds.secret.key.rotate.duration", "hdds.secret.key.expiry.duration"),
    ("hdds.block.token.expiry.time", "hdds.secret.key.expiry.duration"),
    ("hdds.x509.default.duration", "hdds.x509.max.duration"),
];

/// The first of each pair needs the second.
const NEEDS: &[(&str, &str)] = &[
    ("ozone.backup.remote", "ozone.backup.key.file"),
    ("ozone.web.tls.key.file", "ozone.web.tls.certificate.file"),
];

/// Whether a cluster can store the key. Keys without an effect are not stored, because some of them hold passwords.
pub fn is_cluster_wide(key: &str) -> bool {
    let Some(spec) = keys::spec(key) else {
        return PROXY_PREFIXES.iter().any(|it| key.starts_with(it));
    };
    !spec.per_node
        && !matches!(spec.kind, Kind::Dirs | Kind::Address(_))
        && !OF_HOST.iter().any(|part| spec.name.contains(part))
}

/// Whether only root may change the key, and all services must agree on it.
pub fn is_critical(key: &str) -> bool {
    CRITICAL.iter().any(|part| key.contains(part))
}

/// Returns the commands, such as `om` and `mount`, that may read the key when they start.
pub fn readers(key: &str) -> &'static [&'static str] {
    let found = READERS.iter().find(|(start, _)| key.starts_with(start));
    found.map_or(ALL, |(_, readers)| *readers)
}

/// Whether the value is a URL with a user or a query, which may be a secret.
pub fn has_credentials(value: &str) -> bool {
    let value = value
        .trim_start_matches("kms://https@")
        .trim_start_matches("kms://http@");
    value.contains("://") && value.contains(['@', '?'])
}

/// Resolves an alias.
pub fn name_of(key: &str) -> &str {
    keys::spec(key)
        .filter(|it| !it.per_node)
        .map_or(key, |it| it.name)
}

/// Returns `current` after a change, or refuses the change. Reads no file.
pub fn changed(current: &Values, set: &Values, unset: &[String]) -> Result<Values, ConfigError> {
    let mut values = current.clone();
    for key in unset {
        if values.remove(name_of(key)).is_none() {
            check_key(key)?;
        }
    }
    for (key, value) in set {
        check_one(key, value)?;
        values.insert(name_of(key).to_owned(), value.trim().to_owned());
    }
    let bytes: usize = values
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if let Some(key) = set.keys().next().filter(|_| bytes > MAX_TOTAL_BYTES) {
        return Err(refusal(
            key,
            "does not fit into the 16 KB of all settings: unset others",
        ));
    }
    // A key of another release must not prevent all changes.
    let known = values
        .iter()
        .filter(|(key, value)| check_one(key, value).is_ok());
    check_together(&Config::from_pairs(known)?)?;
    Ok(values)
}

pub(super) fn refusal(key: &str, reason: impl Into<String>) -> ConfigError {
    ConfigError::NotForCluster {
        key: key.to_owned(),
        reason: reason.into(),
    }
}

/// Refuses a key that a cluster cannot store.
pub fn check_key(key: &str) -> Result<(), ConfigError> {
    if is_cluster_wide(key) {
        return Ok(());
    }
    if keys::spec(key).is_some() {
        return Err(refusal(
            key,
            "belongs to a host: use the ozone-site.xml of that host",
        ));
    }
    Config::from_pairs([(key, "")])?;
    Err(refusal(
        key,
        "has no effect: see `ozone getconf list --describe`",
    ))
}

fn check_one(key: &str, value: &str) -> Result<(), ConfigError> {
    check_key(key)?;
    let reason = if has_credentials(value) {
        "must hold no credentials, because all hosts can read it: use the ozone-site.xml of each host"
    } else if key.len() + value.len() > MAX_VALUE_BYTES {
        "must be shorter than 4 KB"
    } else if key.contains(|c: char| c.is_whitespace() || c.is_control())
        || value.contains(char::is_control)
        || value.contains("${")
    {
        "must be plain text, without variables and control characters"
    } else if key.ends_with(".file") && !value.is_empty() && !value.starts_with('/') {
        "must be an absolute path"
    } else {
        return Config::from_pairs([(key, value)])?.check_for_server();
    };
    Err(refusal(key, reason))
}

fn check_together(config: &Config) -> Result<(), ConfigError> {
    public::hosts(config)?;
    for &(low, high) in ORDERED {
        let is_ordered = if low.ends_with(".size") {
            config.get_size(low)? <= config.get_size(high)?
        } else {
            config.get_duration(low)? <= config.get_duration(high)?
        };
        if !is_ordered {
            let (value, limit) = (config.get_str(low)?, config.get_str(high)?);
            let reason =
                format!("({value}) must not exceed {high} ({limit}): change both in one command");
            return Err(refusal(low, reason));
        }
    }
    let has = |key: &str| config.get(key).is_some_and(|value| !value.is_empty());
    if let Some((key, other)) = NEEDS.iter().find(|(key, other)| has(key) && !has(other)) {
        return Err(refusal(
            key,
            format!("needs {other}: change both in one command"),
        ));
    }
    // The command that undoes a change needs a valid certificate, and a leader of the SCMs.
    let key = "hdds.x509.default.duration";
    if config.get_duration(key)? < Duration::from_secs(24 * 3600) {
        return Err(refusal(key, "must be at least 1d"));
    }
    let key = "ozone.scm.ha.ratis.leader.election.timeout";
    if config.get_duration(key)? > Duration::from_secs(60) {
        return Err(refusal(key, "must be at most 60s"));
    }
    // No service refuses these at its start, but datanodes refuse the writes.
    let key = "ozone.scm.chunk.size";
    if config.get_size(key)? > 32 << 20 {
        return Err(refusal(key, "must be at most 32MB"));
    }
    let key = "ozone.client.bytes.per.checksum";
    if config.get_size(key)? < 512 {
        return Err(refusal(key, "must be at least 512B"));
    }
    // A token must outlast the reply that carries it, and the request to the datanode.
    let key = "hdds.block.token.expiry.time";
    if config.get_duration(key)? < Duration::from_secs(10) {
        return Err(refusal(key, "must be at least 10s"));
    }
    let key = "ozone.s3g.volume.name";
    validate_volume_name(config.get_str(key)?, false)
        .map_err(|error| refusal(key, format!("must name a volume: {error}")))
}

/// Returns the content of a host's copy.
pub fn format_copy(values: &Values) -> String {
    xml::format(
        values
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str())),
    )
}

/// Adds the host's copy to `raw`, which has the `properties` of the file `site`. The copy overrides only [`HOST_FILE`].
///
/// Skips all that this release would refuse, so that a copy can neither stop a command nor redirect the paths of root.
pub(super) fn add_copy(
    raw: &mut BTreeMap<String, Entry>,
    site: &Path,
    properties: &[(String, String)],
) {
    let Some(members) = raw.get(MEMBERS_KEY).filter(|_| !site.ends_with(HOST_FILE)) else {
        return;
    };
    let copy = Path::new(&members.value).with_file_name(COPY_FILE);
    let generated = copy.ancestors().nth(2).map(|dir| dir.join(HOST_FILE));
    for (key, _) in generated
        .and_then(|it| xml::read_file(&it).ok())
        .unwrap_or_default()
    {
        let is_default =
            is_cluster_wide(&key) && properties.iter().filter(|it| it.0 == key).count() == 1;
        if let Some(entry) = raw.get_mut(&key).filter(|_| is_default) {
            entry.source = Source::Setup;
        }
    }
    for (key, value) in xml::read_file(&copy).unwrap_or_default() {
        if raw.get(&key).is_none_or(|it| it.source == Source::Setup)
            && check_one(&key, &value).is_ok()
        {
            let source = Source::Cluster;
            raw.insert(key, Entry { value, source });
        }
    }
}

impl Config {
    /// Returns the path of this host's copy. `None` on a host that was configured by hand.
    pub fn cluster_copy(&self) -> Option<PathBuf> {
        let members = self.get(MEMBERS_KEY).filter(|it| !it.is_empty())?;
        Some(Path::new(members).with_file_name(COPY_FILE))
    }

    /// Returns the value of a cluster-wide key if this host sets it itself.
    pub fn own_value(&self, key: &str) -> Option<&str> {
        let is_own = !matches!(
            self.source(key),
            Source::Default | Source::Cluster | Source::Setup
        );
        is_own.then(|| self.get(key).unwrap_or_default())
    }

    /// Returns the values that come from the cluster.
    pub fn cluster_values(&self) -> Values {
        let all = self
            .set
            .iter()
            .filter(|(_, it)| it.source == Source::Cluster);
        all.map(|(key, it)| (key.clone(), it.value.clone()))
            .collect()
    }

    /// Returns the host's own values of cluster-wide keys. Secret and long ones are hidden.
    pub fn overrides(&self) -> Values {
        let mut values = Values::new();
        for (key, Entry { value, source }) in &self.set {
            if is_cluster_wide(key) && !matches!(source, Source::Cluster | Source::Setup) {
                let is_hidden = has_credentials(value) || value.len() > MAX_VALUE_BYTES;
                let shown = if is_hidden {
                    "(hidden)"
                } else {
                    value.as_str()
                };
                values.insert(key.clone(), shown.to_owned());
            }
        }
        values
    }

    /// Returns this configuration with the defaults of `keys`.
    pub fn without(&self, keys: &[String]) -> Self {
        let mut rest = self.clone();
        rest.set.retain(|key, _| !keys.contains(key));
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigSources;

    fn values(line: &str) -> Values {
        let pairs = line.split(' ').map(|it| it.split_once('=').unwrap());
        pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }

    #[test]
    fn a_change_is_checked_as_a_whole() {
        for (line, reason) in [
            ("ozone.backup.intervall=1h", "did you mean"),
            ("ozone.backup.interval=soon", "bad value"),
            ("ozone.backup.remote=/srv", "needs ozone.backup.key.file"),
            ("ozone.scm.dead.node.interval=1m", "must not exceed"),
            ("hdds.datanode.dir=/srv", "belongs to a host"),
            ("ozone.security.enabled=false", "belongs to a host"),
            ("net.topology.script.file.name=/tmp/x", "belongs to a host"),
            ("ozone.client.checksum.type=MD5", "no effect"),
            ("ozone.tracing.endpoint=https://a:b@c", "no credentials"),
            ("ozone.administrators=${env.USER:-x}", "plain text"),
            ("hdds.x509.default.duration=365", "at least 1d"),
            ("ozone.scm.chunk.size=33MB", "at most 32MB"),
            ("ozone.client.bytes.per.checksum=16", "at least 512B"),
            ("hdds.block.token.expiry.time=1ms", "at least 10s"),
            ("ozone.s3g.volume.name=A_/", "must name a volume"),
            (
                "hdds.datanode.disk.balancer.volume.density.threshold=x",
                "below 100",
            ),
            (
                "hdds.datanode.disk.balancer.volume.density.threshold=100",
                "below 100",
            ),
        ] {
            let error = changed(&Values::new(), &values(line), &[]).unwrap_err();
            assert!(error.to_string().contains(reason), "{line}: {error}");
        }
        let both = values("ozone.backup.remote=/srv ozone.backup.key.file=/key");
        let stored = changed(&values("of.another.release=1"), &both, &[]).unwrap();
        let unset = |key: &str| changed(&stored, &Values::new(), &[key.to_owned()]);
        assert!(unset("ozone.backup.key.file").is_err());
        assert_eq!(unset("of.another.release").unwrap(), both);
    }

    /// The console runs no check of a service. A key whose reader refuses some text needs a type, or must be critical.
    #[test]
    fn the_console_stores_free_text_only_for_readers_that_accept_any() {
        let free = keys::KEYS
            .iter()
            .filter(|it| matches!(it.kind, Kind::Text | Kind::List));
        let mut names = Vec::from_iter(free.map(|it| it.name));
        names.retain(|key| is_cluster_wide(key) && !is_critical(key));
        assert_eq!(names, ["ozone.doctor.muted", "ozone.s3g.domain.name"]);
    }

    #[test]
    fn httpfs_reads_the_retention_of_the_trash() {
        for key in ["fs.trash.interval", "ozone.fs.trash.interval"] {
            assert_eq!(readers(key), ["om", "httpfs"]);
        }
        assert_eq!(readers("fs.trash.checkpoint.interval"), ["om"]);
    }

    #[test]
    fn the_copy_lies_between_the_generated_file_and_the_site_file() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let load = |name: &str| {
            let conf = Some(dir.path().join(name));
            Config::load(&ConfigSources {
                conf,
                ..ConfigSources::default()
            })
            .unwrap()
        };
        std::fs::create_dir(dir.path().join("cluster")).unwrap();
        let mut generated =
            values("ozone.audit.file.count=1 ozone.backup.keep=1 ozone.web.tls.enabled=true");
        generated.insert(
            MEMBERS_KEY.to_owned(),
            format!("{}/cluster/members.xml", dir.path().display()),
        );
        write(HOST_FILE, &format_copy(&generated));
        let own = values("ozone.backup.keep=3");
        write(
            "site.xml",
            &format_copy(&own).replacen('\n', "<include href=\"host.xml\"/>", 1),
        );
        let copy = values(
            "ozone.audit.file.count=2 ozone.backup.keep=2 ozone.host.dir=/x ozone.acl.enabled=2 new=2",
        );
        write("cluster/settings.xml", &format_copy(&copy));

        assert_eq!(
            load("site.xml").cluster_values(),
            values("ozone.audit.file.count=2")
        );
        assert_eq!(load("site.xml").overrides(), own);
        assert!(load(HOST_FILE).cluster_values().is_empty());
        write("cluster/settings.xml", "damaged");
        assert_eq!(load("site.xml").get("ozone.audit.file.count"), Some("1"));
    }
}
