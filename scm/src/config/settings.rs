//! SCM's configuration, parsed once at startup.

use std::time::Duration;

use ozone_config::cluster::Values;
use ozone_config::topology::{RackMapping, machine, stated_rack};
use ozone_config::{Config, ConfigError};
use ozone_model::Redundancy;
use ozone_security::secret_keys::RotationPolicy;

use crate::node::health::HealthTimeouts;
use crate::pipeline::create::Limits;

/// The configured exit rules of safe mode.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rules {
    pub(crate) enabled: bool,
    /// Minimum number of registered datanodes.
    pub(crate) min_datanodes: usize,
    /// Share of closed containers with data that must have a reported replica.
    pub(crate) container_share: f64,
}

/// Settings of a running SCM.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Maximum container size in bytes.
    pub(crate) container_size: u64,
    /// Target number of open containers per data disk. The pipelines of a datanode share them.
    pub(crate) containers_per_disk: usize,
    pub(crate) pipelines: Limits,
    /// New containers between two rotations of pipelines, or 0.
    pub(crate) rotation_containers: u64,
    pub(crate) rack_mapping: Option<RackMapping>,
    /// Of this SCM. The rack is empty unless its host states one.
    pub(crate) rack: String,
    pub(crate) machine: String,
    /// The time for which the map must stay the same before the balancer starts by itself.
    pub(crate) balancer_delay: Duration,
    /// Assumed for an adopted container if nothing shows its replication.
    pub(crate) default_replication: Redundancy,
    pub(crate) min_replication: Redundancy,
    pub(crate) health_timeouts: HealthTimeouts,
    /// Interval between checks for missed heartbeats.
    pub(crate) health_interval: Duration,
    /// Heartbeat interval of datanodes.
    pub(crate) heartbeat: Duration,
    pub(crate) safemode: Rules,
    /// Interval between full sweeps of the deletion queue.
    pub(crate) deletion_interval: Duration,
    /// Interval between replication checks of the unsettled containers.
    pub(crate) replication_interval: Duration,
    /// After this time a replication task counts as lost.
    pub(crate) replication_timeout: Duration,
    /// Maximum number of concurrent replication tasks per datanode.
    pub(crate) replication_limit: usize,
    /// Rotation and expiry of signing keys.
    pub(crate) keys: RotationPolicy,
    /// The value of [`ADMINISTRATORS_KEY`], if this host overrides that of the cluster.
    pub(crate) administrators: Option<String>,
    /// This host's copy of the cluster's settings. `None` if the host was configured by hand.
    pub(crate) cluster_copy: Option<Values>,
}

impl Settings {
    pub(crate) fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let count = |key| {
            let number = config.get_int(key)?;
            Ok::<_, ConfigError>(usize::try_from(number).unwrap_or(usize::MAX))
        };
        const MIN_REPLICATION: &str = "ozone.scm.min.replication";
        let heartbeat = config.get_duration("hdds.heartbeat.interval")?;
        let min = config.get_str(MIN_REPLICATION)?;
        Ok(Self {
            min_replication: min
                .parse::<Redundancy>()
                .ok()
                .filter(|it| it.scheme().is_none())
                .ok_or_else(|| config.bad(MIN_REPLICATION, min, "ONE or THREE"))?,
            container_size: config.get_size("ozone.scm.container.size")?,
            containers_per_disk: count("ozone.scm.pipeline.owner.container.count")?.max(1),
            rack_mapping: RackMapping::from_config(config)?,
            rack: stated_rack(config)?.unwrap_or_default(),
            machine: machine(config)?,
            balancer_delay: config.get_duration("ozone.scm.balancer.delay")?,
            rotation_containers: count("ozone.scm.pipeline.rotation.containers")? as u64,
            pipelines: Limits {
                three_per_node: count("ozone.scm.datanode.pipeline.limit")?,
                ones: config.get_bool("ozone.scm.pipeline.creation.auto.factor.one")?,
            },
            // The OM reports an invalid value.
            default_replication: config
                .get_str("ozone.server.default.replication")?
                .parse()
                .unwrap_or(Redundancy::THREE),
            health_timeouts: HealthTimeouts {
                silent: heartbeat * 3 + Duration::from_secs(3),
                stale: config.get_duration("ozone.scm.stale.node.interval")?,
                dead: config.get_duration("ozone.scm.dead.node.interval")?,
            },
            health_interval: config.get_duration("ozone.scm.heartbeat.thread.interval")?,
            heartbeat,
            safemode: Rules {
                enabled: config.get_bool("hdds.scm.safemode.enabled")?,
                min_datanodes: count("hdds.scm.safemode.min.datanode")?,
                container_share: config.get_fraction("hdds.scm.safemode.threshold.pct")?,
            },
            deletion_interval: config.get_duration("ozone.block.deleting.service.interval")?,
            replication_interval: config.get_duration("hdds.scm.replication.thread.interval")?,
            replication_timeout: config.get_duration("hdds.scm.replication.event.timeout")?,
            replication_limit: count("hdds.scm.replication.datanode.replication.limit")?,
            keys: RotationPolicy {
                rotate_after: config.get_duration("hdds.secret.key.rotate.duration")?,
                expire_after: config.get_duration("hdds.secret.key.expiry.duration")?,
            },
            administrators: config.own_value(ADMINISTRATORS_KEY).map(str::to_owned),
            cluster_copy: config.cluster_copy().map(|_| config.cluster_values()),
        })
    }
}

/// Lists the users besides root that may run mutating admin commands.
pub(crate) const ADMINISTRATORS_KEY: &str = "ozone.administrators";

/// Converts a setting or an age to milliseconds.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheme_is_refused_as_the_minimum_replication() {
        for (min, is_valid) in [("THREE", true), ("rs-3-2-1024k", false)] {
            let config = Config::from_pairs([("ozone.scm.min.replication", min)]).unwrap();
            assert_eq!(Settings::from_config(&config).is_ok(), is_valid);
        }
    }
}
