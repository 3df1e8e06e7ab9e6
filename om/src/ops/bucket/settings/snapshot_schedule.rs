//! The conditions for a snapshot schedule.

use std::time::Duration;

use ozone_proto::om::Status;
use ozone_proto::settings::SnapshotSchedule;

use super::Rules;
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::Prepare;
use crate::ops::snapshot::hold;
use crate::state::snapshots::schedule;

/// The most snapshots that the schedule of an ordinary user may keep. All buckets share the cluster's limit.
const MAX_KEPT: u64 = 1000;

impl Rules for SnapshotSchedule {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        ctx.leader.snapshots.check_enabled()?;
        if (self.interval_ms == 0) != (self.keep == 0) || !self.interval_ms.is_multiple_of(1000) {
            return Err(refuse::invalid(
                "an interval needs whole seconds, and a number of snapshots to keep",
            ));
        }
        let Some(shortest_ms) = schedule::tiers(self).map(|tier| tier.period_ms).min() else {
            return Err(refuse::invalid(
                "a schedule needs an interval, or an hourly, daily or weekly count above 0",
            ));
        };
        if (1..=shortest_ms).contains(&self.hold_ms) {
            return Err(refuse::invalid(
                "the hold would end before the next snapshot: make it longer than the shortest period",
            ));
        }
        hold::check_length(Duration::from_millis(self.hold_ms), ctx).await?;
        let counts = schedule::tiers(self).map(|tier| u64::from(tier.count));
        let kept = counts.sum::<u64>() + self.hold_ms / shortest_ms;
        if kept > MAX_KEPT && !ctx.is_admin().await? {
            let message = format!(
                "this schedule keeps or holds up to {kept} snapshots: reduce that to {MAX_KEPT}, or ask an administrator"
            );
            return Err(OmError::refused(Status::PermissionDenied, message));
        }
        Ok(())
    }
}
