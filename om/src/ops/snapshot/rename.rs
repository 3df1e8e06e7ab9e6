//! RenameSnapshot: changes the name of a snapshot, which then no longer belongs to a schedule.

use ozone_om_schema::{NewestFirst, SnapshotIndexKey, SnapshotKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::{RenameSnapshotRequest, RenameSnapshotResponse, Status};

use crate::access::rights::Access;
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaseEffects, Operation, Prepare, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::snapshots;
use crate::state::target::Target;
use crate::tables;

impl Operation for RenameSnapshotRequest {
    type Reply = RenameSnapshotResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::SNAPSHOT_NAME,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Takes)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: self.volume_name(),
                bucket: self.bucket_name(),
                action: "rename snapshots",
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }
}

impl WriteOperation for RenameSnapshotRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        prepare(ctx.leader)
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

/// Runs on the leader: refuses the request if the configuration disables renaming.
pub fn prepare(leader: &Leader) -> Result<()> {
    if leader.snapshots.rename_allowed {
        return Ok(());
    }
    let message = "snapshots may not be renamed: set ozone.om.snapshot.rename.allowed to true";
    Err(OmError::refused(Status::FeatureNotEnabled, message))
}

pub fn apply(
    request: &RenameSnapshotRequest,
    apply: &mut Apply<'_>,
) -> Result<RenameSnapshotResponse> {
    let (volume, bucket) = (request.volume_name(), request.bucket_name());
    let (old, new) = (request.snapshot_old_name(), request.snapshot_new_name());
    let row = snapshots::find(apply, volume, bucket, old)?;
    snapshots::holds::check_unheld(&row, apply.command.now())?;
    snapshots::check_name(new)?;
    let key = SnapshotKey::new(&row.volume, &row.bucket, new);
    snapshots::check_free(apply, &key, new)?;
    apply.delete(
        tables::SNAPSHOT_INFO,
        &SnapshotKey::new(&row.volume, &row.bucket, old),
    );
    let row = SnapshotRow {
        name: new.to_owned(),
        scheduled: false,
        ..row
    };
    apply.put(tables::SNAPSHOT_INFO, &key, &row);
    let index = SnapshotIndexKey::new(BucketId(row.bucket_id), NewestFirst(row.index));
    apply.put(tables::SNAPSHOT, &index, &key);
    Ok(RenameSnapshotResponse {
        snapshot_info: Some(snapshots::info(&row)),
    })
}
