//! The configuration and injectable interfaces of a datanode.

mod balance;
mod reserve;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::{Clock, SystemClock};
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::{OsRng, Rng};
use ozone_config::topology::{machine, reader_rack, stated_rack};
use ozone_config::{Config, HostPort, check_listener, scm_addresses};
use ozone_disk::{Disk, RealDisk};
use ozone_security::networks::Networks;
use ozone_security::settings::{SecuritySettings, local_hostname};

use crate::error::StartError;
use crate::storage_dirs::make_private;

pub(crate) use self::balance::BalanceSettings;
pub use self::reserve::Reserve;

/// Port of the listener for blocks.
pub(crate) const CLIENT_KEY: &str = "hdds.container.ipc.port";
/// Port of the listener for other datanodes.
pub(crate) const PEER_KEY: &str = "hdds.container.ratis.server.port";
pub(crate) const ELECTION_TIMEOUT_KEY: &str = "hdds.ratis.leader.election.minimum.timeout.duration";
/// Address of metrics and health.
pub(crate) const HTTP_KEY: &str = "hdds.datanode.http-address";

/// Config keys of the metadata directories.
const METADATA_DIR_KEYS: [&str; 2] = [
    "hdds.datanode.id.dir",
    "hdds.container.ratis.datanode.storage.dir",
];

/// Startup options of a datanode.
#[derive(Clone)]
pub struct DatanodeOptions {
    pub config: Config,
    /// Used for both data and Raft logs.
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    pub net: Arc<dyn Net>,
    /// `host:port` of each SCM's datanode service, and of any other heartbeat receiver. If empty, read from the
    /// configuration.
    pub scm: Vec<String>,
    /// Time without progress after which a data disk counts as stalled.
    pub stall_after: Duration,
    /// The source revision of the binary, for reports.
    pub revision: &'static str,
}

impl DatanodeOptions {
    /// Returns options that use the real disk, clock and network.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(OsRng),
            net: TcpNet::shared(),
            scm: Vec::new(),
            stall_after: Duration::from_secs(1),
            revision: "",
        }
    }
}

/// The validated settings of a datanode.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) data_dirs: Vec<PathBuf>,
    /// Those of `data_dirs` with the class SSD.
    pub(crate) ssd_dirs: Vec<PathBuf>,
    pub(crate) id_dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    pub(crate) security: SecuritySettings,
    /// Holds the datanode's keys and certificates.
    pub(crate) security_dir: PathBuf,
    pub(crate) client_address: SocketAddr,
    pub(crate) peer_address: SocketAddr,
    pub(crate) http_address: SocketAddr,
    /// The advertised host name. If empty, the listen address is advertised. Never empty for a wildcard listener.
    pub(crate) host_name: String,
    /// The advertised rack. Without one, SCM looks it up.
    pub(crate) rack: Option<String>,
    pub(crate) machine: String,
    /// The rack near which this datanode reads for others.
    pub(crate) reader_rack: Option<String>,
    pub(crate) balance: Option<BalanceSettings>,
    pub(crate) scm: Vec<String>,
    pub(crate) reserve: Reserve,
    pub(crate) tolerated: u64,
    pub(crate) cache_bytes: usize,
    pub(crate) container_size: u64,
    /// Number of log entries by which a pipeline member may lag.
    pub(crate) max_log_lag: u64,
    /// Size of a log at which its pipeline is renewed.
    pub(crate) max_log_bytes: u64,
    /// Shortest silence after which a pipeline replaces its leader.
    pub(crate) election_timeout: Duration,
    /// How long a member of a pipeline waits for the reply to a Raft request.
    pub(crate) request_timeout: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) fill_rate_window: Duration,
    pub(crate) full_report: Duration,
    pub(crate) replication_limit: usize,
    /// In bytes per second.
    pub(crate) repair_bandwidth: u64,
    pub(crate) scan: Option<ScanSettings>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ScanSettings {
    pub(crate) interval: Duration,
    /// The configured limit in bytes per second.
    pub(crate) rate: Option<u64>,
}

impl Settings {
    /// Reads and validates the settings, and creates the metadata directories. Blocking (DNS and disk).
    pub(crate) fn read(options: &DatanodeOptions) -> Result<Self, StartError> {
        let settings = Self::parse(options)?;
        // Create directories last, so that an invalid configuration leaves nothing behind.
        settings.create_dirs(&options.config)?;
        Ok(settings)
    }

    fn parse(options: &DatanodeOptions) -> Result<Self, StartError> {
        let config = &options.config;
        let own_dirs = METADATA_DIR_KEYS.map(|key| config.get_dir(key));
        let [id_dir, log_dir] = own_dirs;
        let (id_dir, log_dir) = (id_dir?, log_dir?);
        let host = config.get_str("hdds.datanode.client.address")?.to_owned();
        let at = |port: &str| resolve(&HostPort::new(host.clone(), config.get_port(port)?));
        let http_address = resolve(&config.get_address(HTTP_KEY)?)?;
        let security = SecuritySettings::from_config(config)?;
        check_listener(http_address, security.tls)
            .map_err(|e| StartError::Address(format!("{HTTP_KEY}: {e}")))?;
        let size = |key| config.get_size(key);
        let cache = size("hdds.datanode.metadata.rocksdb.cache.size")?;
        let rate_key = "hdds.container.scrub.volume.bytes.per.second";
        let rate = config.get(rate_key).filter(|value| !value.is_empty());
        let scan = ScanSettings {
            interval: config.get_duration("hdds.container.scrub.data.scan.interval")?,
            rate: rate.map(|_| size(rate_key)).transpose()?,
        };
        let disks = config.get_disks("hdds.datanode.dir")?;
        let data_dirs = Vec::from_iter(disks.iter().map(|it| it.path.clone()));
        let all_but_one = data_dirs.len().saturating_sub(1) as u64;
        Ok(Self {
            data_dirs,
            ssd_dirs: disks
                .into_iter()
                .filter(|it| it.is_ssd)
                .map(|it| it.path)
                .collect(),
            id_dir,
            log_dir,
            security,
            security_dir: security_dir(config)?,
            client_address: at(CLIENT_KEY)?,
            peer_address: at(PEER_KEY)?,
            http_address,
            host_name: host_name(config, &host)?,
            rack: stated_rack(config)?,
            machine: machine(config)?,
            reader_rack: reader_rack(config, &local_hostname())?,
            balance: BalanceSettings::from_config(config)?,
            scm: match options.scm.is_empty() {
                true => scm_addresses(config, "ozone.scm.datanode.address")?,
                false => options.scm.clone(),
            },
            reserve: Reserve::from_config(config)?,
            tolerated: config
                .get_limit("hdds.datanode.failed.data.volumes.tolerated")?
                .min(all_but_one),
            cache_bytes: usize::try_from(cache).unwrap_or(64 << 20),
            container_size: size("ozone.scm.container.size")?,
            max_log_lag: config.get_int("hdds.container.ratis.log.purge.gap")?,
            election_timeout: config.get_duration(ELECTION_TIMEOUT_KEY)?,
            request_timeout: config.get_duration("hdds.ratis.raft.server.rpc.request.timeout")?,
            max_log_bytes: size("hdds.container.ratis.log.max.size")?,
            heartbeat: config.get_duration("hdds.heartbeat.interval")?,
            fill_rate_window: config.get_duration("hdds.datanode.fill.rate.window")?,
            full_report: config.get_duration("hdds.container.report.interval")?,
            repair_bandwidth: size("hdds.datanode.replication.bytes.per.second")?,
            replication_limit: usize::try_from(
                config.get_int("hdds.datanode.replication.streams.limit")?,
            )
            .unwrap_or(1),
            scan: config
                .get_bool("hdds.container.scrub.enabled")?
                .then_some(scan),
        })
    }

    fn create_dirs(&self, config: &Config) -> Result<(), StartError> {
        let new = [&self.id_dir, &self.log_dir].map(|dir| (dir, !dir.exists()));
        config.create_dirs(&METADATA_DIR_KEYS)?;
        for (dir, _) in new.into_iter().filter(|(_, new)| *new) {
            make_private(dir).map_err(StartError::io("restrict permissions", dir))?;
        }
        Ok(())
    }
}

/// Reads `config` as a start would, and changes nothing. Blocking.
pub fn check(config: &Config) -> Result<(), StartError> {
    Networks::simple(config)?;
    Settings::parse(&DatanodeOptions::new(config.clone())).map(drop)
}

/// Returns the configured host name. A wildcard listener has no address to advertise, so it defaults to the machine's
/// name.
fn host_name(config: &Config, listener: &str) -> Result<String, StartError> {
    let named = config.get_str("hdds.datanode.hostname")?;
    let is_wildcard = listener.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    match named.is_empty() && is_wildcard {
        true => Ok(local_hostname()),
        false => Ok(named.to_owned()),
    }
}

/// Returns `dn` under `ozone.metadata.dirs` or, if that is unset, under the identity directory.
pub fn security_dir(config: &Config) -> Result<PathBuf, StartError> {
    let base = match config.is_set("ozone.metadata.dirs") {
        true => config.get_dir("ozone.metadata.dirs")?,
        false => config.get_dir("hdds.datanode.id.dir")?,
    };
    Ok(base.join("dn"))
}

fn resolve(address: &HostPort) -> Result<SocketAddr, StartError> {
    address
        .resolve()
        .map_err(|error| StartError::Address(format!("{address}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_advertises_the_machine_name() {
        let name = |pairs: &[(&str, &str)], listener| {
            host_name(
                &Config::from_pairs(pairs.iter().copied()).unwrap(),
                listener,
            )
            .unwrap()
        };
        assert_eq!(name(&[], "0.0.0.0"), local_hostname());
        assert_eq!(name(&[("hdds.datanode.hostname", "dn1")], "0.0.0.0"), "dn1");
        assert_eq!(name(&[], "127.0.0.1"), "");
    }

    #[test]
    fn the_error_for_missing_directories_names_the_config_key() {
        let options = DatanodeOptions::new(Config::default());
        let text = Settings::read(&options).unwrap_err().to_string();
        assert!(text.contains("ozone.metadata.dirs"), "{text}");
    }

    #[test]
    fn directories_are_private_and_created_only_for_a_valid_config() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let meta = dir.path().join("meta");
        let config = Config::from_pairs([("ozone.metadata.dirs", meta.display().to_string())]);
        let config = config.unwrap();
        let read = |config: &Config| Settings::read(&DatanodeOptions::new(config.clone()));
        let text = read(&config).unwrap_err().to_string();
        assert!(text.contains("hdds.datanode.dir"), "{text}");
        assert!(!meta.exists());
        let data = dir.path().join("data").display().to_string();
        let settings = read(&config.with([("hdds.datanode.dir", data)]).unwrap()).unwrap();
        let mode = std::fs::metadata(&settings.id_dir).unwrap().permissions();
        assert_eq!(mode.mode() & 0o777, 0o700);
    }
}
