//! HoldSnapshot and ReleaseSnapshot.

use std::time::Duration;

use ozone_common::units::format_duration;
use ozone_proto::namespace::{
    HoldSnapshotRequest, HoldSnapshotResponse, ReleaseSnapshotRequest, ReleaseSnapshotResponse,
};
use ozone_proto::om::Status;

use super::delete;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    LeaseEffects, Operation, Prepare, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::snapshots::{self, holds};
use crate::state::target::Target;

/// The longest dated hold of an administrator: 100 years.
const LONGEST: Duration = Duration::from_secs(36_525 * 86_400);

/// Refuses a dated hold that is longer than the caller may place.
pub(crate) async fn check_length(length: Duration, ctx: &Prepare<'_>) -> Result<()> {
    let limit = ctx.leader.snapshots.max_hold;
    if length > limit && !ctx.is_admin().await? {
        let message = format!(
            "ozone.om.snapshot.hold.max limits a dated hold to {}: shorten it, or ask an administrator",
            format_duration(limit)
        );
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    if length > LONGEST {
        return Err(refuse::invalid("a dated hold lasts at most 100 years"));
    }
    Ok(())
}

impl Operation for HoldSnapshotRequest {
    type Reply = HoldSnapshotResponse;
    // Filling the disk must not prevent the protection of a snapshot.
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::Frees);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: &self.volume,
                bucket: &self.bucket,
                action: "hold snapshots",
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl WriteOperation for HoldSnapshotRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let length_ms = self.until_ms().saturating_sub(ctx.leader.clock.wall_ms());
        check_length(Duration::from_millis(length_ms), ctx).await
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut row = snapshots::find(apply, &self.volume, &self.bucket, &self.snapshot)?;
        holds::place(apply, &mut row, &self.hold, self.until_ms)?;
        if self.skipped > 0
            && let Some(hold) = row.holds.iter_mut().find(|it| it.name == self.hold)
        {
            hold.skipped = self.skipped;
            snapshots::store(apply, &row);
        }
        Ok(HoldSnapshotResponse {})
    }
}

impl Operation for ReleaseSnapshotRequest {
    type Reply = ReleaseSnapshotResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::SNAPSHOT_NAME,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: &self.volume,
                bucket: &self.bucket,
                action: "release snapshots",
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl WriteOperation for ReleaseSnapshotRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut row = snapshots::find(apply, &self.volume, &self.bucket, &self.snapshot)?;
        let existed = holds::release(apply, &mut row, &self.hold)?;
        if self.discards && !holds::is_held(&row, apply.command.now()) {
            delete::remove(apply, row)?;
        }
        Ok(ReleaseSnapshotResponse { existed })
    }
}
