//! Datanode health, derived from the time since the last heartbeat.
//!
//! A datanode is down once it is silent ([`super::Nodes::is_silent`]), and then gets no new work. The later stages only delay
//! the reactions that copy data, which a reboot must not cause.

use std::fmt;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Health {
    Healthy,
    /// The datanode has been silent for so long that its pipelines are replaced.
    Stale,
    /// The datanode's replicas count as lost.
    Dead,
}

impl Health {
    /// Returns the name shown to operators.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "HEALTHY",
            Self::Stale => "STALE",
            Self::Dead => "DEAD",
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Times without a heartbeat after which a datanode is silent, stale or dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HealthTimeouts {
    pub(crate) silent: Duration,
    pub(crate) stale: Duration,
    pub(crate) dead: Duration,
}

impl HealthTimeouts {
    /// Returns the health of a datanode whose last heartbeat was `silence` ago.
    pub(crate) fn health_after(&self, silence: Duration) -> Health {
        if silence >= self.dead {
            Health::Dead
        } else if silence >= self.stale {
            Health::Stale
        } else {
            Health::Healthy
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_follows_the_time_since_the_last_heartbeat() {
        let health_timeouts = HealthTimeouts {
            silent: Duration::from_secs(2),
            stale: Duration::from_secs(5),
            dead: Duration::from_secs(10),
        };
        let health_after = |ms| health_timeouts.health_after(Duration::from_millis(ms));
        assert_eq!(health_after(0), Health::Healthy);
        assert_eq!(health_after(4_999), Health::Healthy);
        assert_eq!(health_after(5_000), Health::Stale);
        assert_eq!(health_after(10_000), Health::Dead);
    }
}
