//! SnapshotInfo and ListSnapshot.

use ozone_proto::om::{
    ListSnapshotRequest, ListSnapshotResponse, SnapshotInfoRequest, SnapshotInfoResponse,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Targets, Verb};
use crate::state::reads::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for SnapshotInfoRequest {
    type Reply = SnapshotInfoResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::read(Access::Right(Right::Enter), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }
}

impl ReadOperation for SnapshotInfoRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::info(self, rows)
    }
}

impl Operation for ListSnapshotRequest {
    type Reply = ListSnapshotResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::read(Access::Right(Right::List), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }
}

impl ReadOperation for ListSnapshotRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::list(self, rows)
    }
}
