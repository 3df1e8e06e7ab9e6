//! SnapshotInfo and ListSnapshot.

use ozone_proto::om::{
    ListSnapshotRequest, ListSnapshotResponse, SnapshotInfoRequest, SnapshotInfoResponse,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Visitor};
use crate::state::reads::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for SnapshotInfoRequest {
    type Reply = SnapshotInfoResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Enter)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for SnapshotInfoRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::info(self, rows)
    }
}

impl Operation for ListSnapshotRequest {
    type Reply = ListSnapshotResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::List)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for ListSnapshotRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        snapshots::list(self, rows)
    }
}
