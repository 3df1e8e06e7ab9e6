//! The settings of the disk balancer.

use std::time::Duration;

use ozone_config::{Config, ConfigError};

#[derive(Debug, Clone, Copy)]
pub(crate) struct BalanceSettings {
    /// In percentage points.
    pub(crate) threshold: f64,
    pub(crate) interval: Duration,
    pub(crate) bytes_per_second: u64,
}

impl BalanceSettings {
    /// Returns `None` if balancing is disabled.
    pub(crate) fn from_config(config: &Config) -> Result<Option<Self>, ConfigError> {
        let settings = Self {
            threshold: config
                .get_percentage("hdds.datanode.disk.balancer.volume.density.threshold")?,
            interval: config.get_duration("hdds.datanode.disk.balancer.service.interval")?,
            bytes_per_second: config
                .get_int("hdds.datanode.disk.balancer.max.disk.throughputInMBPerSec")?
                .saturating_mul(1 << 20),
        };
        Ok(config
            .get_bool("hdds.datanode.disk.balancer.enabled")?
            .then_some(settings))
    }
}
