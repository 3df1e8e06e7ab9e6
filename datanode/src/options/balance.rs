//! The settings of the disk balancer.

use std::time::Duration;

use ozone_common::config::{Config, ConfigError};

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
        let key = "hdds.datanode.disk.balancer.volume.density.threshold";
        let text = config.get_str(key)?;
        let threshold = text
            .parse::<f64>()
            .ok()
            .filter(|it| *it > 0.0 && *it < 100.0);
        let settings = Self {
            threshold: threshold
                .ok_or_else(|| config.bad(key, text, "a number between 0 and 100"))?,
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
