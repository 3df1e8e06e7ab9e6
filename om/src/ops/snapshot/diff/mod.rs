//! Submit, fetch, cancel and list snapshot diff jobs. [`crate::state::snapshots::diff`] runs the jobs.

mod page;
mod service;

use ozone_proto::LIVE_TREE;
use ozone_proto::om::{
    CancelSnapshotDiffRequest, CancelSnapshotDiffResponse, ListSnapshotDiffJobRequest,
    ListSnapshotDiffJobResponse, SnapshotDiffRequest, SnapshotDiffResponse,
    SubmitSnapshotDiffRequest, SubmitSnapshotDiffResponse,
};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{ContentAccess, LeaderOperation, Operation, RowBound, Serve, Visitor};
use crate::state::target::Target;

impl Operation for SubmitSnapshotDiffRequest {
    type Reply = SubmitSnapshotDiffResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Own)
    }

    fn targets(&self, visit: Visitor<'_>) {
        let (volume, bucket) = (self.volume_name(), self.bucket_name());
        visit(
            match [self.from_snapshot(), self.to_snapshot()].contains(&LIVE_TREE) {
                true => Target::Bucket(volume, bucket),
                false => Target::BucketMetadata(volume, bucket),
            },
        );
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Background
    }

    fn content_access(&self) -> Option<ContentAccess> {
        Some(ContentAccess::All)
    }
}

impl LeaderOperation for SubmitSnapshotDiffRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::submit(self, ctx)).await
    }
}

impl Operation for SnapshotDiffRequest {
    type Reply = SnapshotDiffResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Own)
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

impl LeaderOperation for SnapshotDiffRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::report(self, ctx)).await
    }
}

impl Operation for CancelSnapshotDiffRequest {
    type Reply = CancelSnapshotDiffResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Own)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl LeaderOperation for CancelSnapshotDiffRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::cancel(self, ctx)).await
    }
}

impl Operation for ListSnapshotDiffJobRequest {
    type Reply = ListSnapshotDiffJobResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::List)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(&self.volume_name, &self.bucket_name));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl LeaderOperation for ListSnapshotDiffJobRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::list(self, ctx)).await
    }
}
