//! Accessors of object locks, the holds of snapshots, and their times.

use crate::namespace::{InodeLock, InodeRow, Moment, SnapshotHold};
use crate::settings::{Retention, RetentionMode};

impl RetentionMode {
    /// Returns the name in S3.
    pub fn name(self) -> &'static str {
        self.as_str_name().trim_start_matches("RETENTION_MODE_")
    }
}

impl Moment {
    /// Whether both clocks have reached `deadline`.
    pub fn has_reached(self, deadline: Self) -> bool {
        self.wall_ms >= deadline.wall_ms && self.uptime_ms >= deadline.uptime_ms
    }

    /// Returns the first moment that has reached both.
    pub fn latest(self, other: Self) -> Self {
        Self {
            wall_ms: self.wall_ms.max(other.wall_ms),
            uptime_ms: self.uptime_ms.max(other.uptime_ms),
        }
    }

    /// Returns the later moment at which a steady wall clock shows `wall_ms`.
    pub fn advanced_to(self, wall_ms: u64) -> Self {
        let uptime_ms = self
            .uptime_ms
            .saturating_add(wall_ms.saturating_sub(self.wall_ms));
        Self { wall_ms, uptime_ms }
    }
}

impl InodeLock {
    /// Returns the retention, also if it has ended.
    pub fn retention(&self) -> Option<Retention> {
        self.until.map(|until| Retention {
            mode: self.mode,
            until_ms: until.wall_ms,
        })
    }

    /// Returns the end of the retention, unless `now` has reached it.
    pub fn retained_until(&self, now: Moment) -> Option<Moment> {
        self.until.filter(|until| !now.has_reached(*until))
    }

    /// Whether a retention or a legal hold is in force.
    pub fn is_active(&self, now: Moment) -> bool {
        self.legal_hold() || self.retained_until(now).is_some()
    }
}

impl SnapshotHold {
    /// Whether the hold is undated, or its date is ahead.
    pub fn is_active(&self, now: Moment) -> bool {
        self.until.is_none_or(|until| !now.has_reached(until))
    }
}

impl InodeRow {
    /// Returns the object lock, or an empty one.
    pub fn object_lock(&self) -> InodeLock {
        self.lock.as_deref().copied().unwrap_or_default()
    }
}
