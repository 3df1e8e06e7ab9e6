//! ReclaimSnapshot: one bounded unit of cleanup for a deleted snapshot. It frees the snapshot's exclusive blocks, then
//! folds its change log, then removes the row. The state machine removes the checkpoint.
//!
//! A reference that only snapshots hold is keyed by the newest of them. If that snapshot is deleted and an older one
//! still holds the reference, the key does not change. The references to free therefore lie between the index of this
//! snapshot and that of the next newer one.

use ozone_om_schema::DeletedSnapshotKey;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{ReclaimSnapshotRequest, ReclaimSnapshotResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::{block_refs, block_usage};
use crate::state::snapshots::change_log;
use crate::state::snapshots::departures;
use crate::state::snapshots::span::SnapshotSpan;
use crate::tables;

impl Operation for ReclaimSnapshotRequest {
    type Reply = ReclaimSnapshotResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for ReclaimSnapshotRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(
    request: &ReclaimSnapshotRequest,
    apply: &mut Apply<'_>,
) -> Result<ReclaimSnapshotResponse> {
    let (bucket, index) = (BucketId(request.bucket_id), request.index);
    let row = DeletedSnapshotKey::new(bucket, index);
    if !tables::SNAPSHOT_DELETED.contains(apply, &row)? {
        return Ok(ReclaimSnapshotResponse { done: true });
    }
    let limit = request.limit.max(1) as usize;
    let span = SnapshotSpan::around(apply, bucket, index)?;
    let freed = block_refs::free_exclusive_references(apply, &span, limit)?;
    if freed == limit
        || block_usage::unpin(apply, bucket, index, limit)? == limit
        || change_log::fold(apply, &span, limit)? == limit
        || departures::forget(apply, &span, limit)? == limit
    {
        return Ok(ReclaimSnapshotResponse { done: false });
    }
    apply.delete(tables::SNAPSHOT_DELETED, &row);
    Ok(ReclaimSnapshotResponse { done: true })
}
