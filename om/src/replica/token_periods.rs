//! The configured lifetimes of delegation tokens.

use std::time::Duration;

use ozone_config::{Config, ConfigError};

use crate::error::Result;

/// How long tokens last, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Periods {
    pub(crate) renewal_ms: i64,
    pub(crate) lifetime_ms: i64,
}

impl Periods {
    pub(crate) fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let millis = |period: Duration| i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
        let period = |key| config.get_duration(key).map(millis);
        Ok(Self {
            renewal_ms: period("ozone.manager.delegation.token.renew-interval")?,
            lifetime_ms: period("ozone.manager.delegation.token.max-lifetime")?,
        })
    }
}
