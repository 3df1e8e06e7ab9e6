//! DeleteSnapshot: hides the snapshot immediately. [`super::reclaim`] frees its space in the background.

use ozone_om_schema::{DeletedSnapshotKey, NewestFirst, SnapshotIndexKey, SnapshotKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::SnapshotRow;
use ozone_proto::om::{DeleteSnapshotRequest, DeleteSnapshotResponse};

use crate::access::rights::{Access, Mounts};
use crate::error::Result;
use crate::ops::operation::{
    LeaseEffects, Operation, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::snapshots;
use crate::state::target::Target;
use crate::tables;

impl Operation for DeleteSnapshotRequest {
    type Reply = DeleteSnapshotResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        effects: LeaseEffects::SNAPSHOT_NAME,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: self.volume_name(),
                bucket: self.bucket_name(),
                action: "delete snapshots",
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

impl WriteOperation for DeleteSnapshotRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(
    request: &DeleteSnapshotRequest,
    apply: &mut Apply<'_>,
) -> Result<DeleteSnapshotResponse> {
    let (volume, bucket, name) = (
        request.volume_name(),
        request.bucket_name(),
        request.snapshot_name(),
    );
    let row = snapshots::find(apply, volume, bucket, name)?;
    remove(apply, row)?;
    Ok(DeleteSnapshotResponse {})
}

/// Deletes a snapshot, unless it is held. No other function removes one. The verb must declare
/// [`LeaseEffects::snapshot_names`].
pub(crate) fn remove(apply: &mut Apply<'_>, row: SnapshotRow) -> Result<()> {
    snapshots::holds::check_unheld(&row, apply.command.now())?;
    let count = snapshots::count(apply)?;
    let left = apply.adjust("snapshot count", count, -1);
    snapshots::set_count(apply, left);
    apply.delete(
        tables::SNAPSHOT_INFO,
        &SnapshotKey::new(&row.volume, &row.bucket, &row.name),
    );
    apply.delete(
        tables::SNAPSHOT,
        &SnapshotIndexKey::new(BucketId(row.bucket_id), NewestFirst(row.index)),
    );
    if !row.holds.is_empty() {
        snapshots::holds::recount(apply, &row)?;
    }
    let deleted = SnapshotRow {
        deleted_ms: apply.time_ms(),
        ..row
    };
    let key = DeletedSnapshotKey::new(BucketId(deleted.bucket_id), deleted.index);
    apply.put(tables::SNAPSHOT_DELETED, &key, &deleted);
    Ok(())
}
