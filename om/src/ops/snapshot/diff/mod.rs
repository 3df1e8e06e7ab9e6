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
use crate::ops::operation::{
    ContentAccess, LeaderOperation, Operation, RowBound, Serve, Targets, Verb,
};
use crate::state::target::Target;

impl Operation for SubmitSnapshotDiffRequest {
    type Reply = SubmitSnapshotDiffResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        ..Verb::leader(Access::Right(Right::Own), RowBound::Background)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        let (volume, bucket) = (self.volume_name(), self.bucket_name());
        targets.add(
            match [self.from_snapshot(), self.to_snapshot()].contains(&LIVE_TREE) {
                true => Target::Bucket(volume, bucket),
                false => Target::BucketMetadata(volume, bucket),
            },
        );
    }
}

impl LeaderOperation for SubmitSnapshotDiffRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::submit(self, ctx)).await
    }
}

impl Operation for SnapshotDiffRequest {
    type Reply = SnapshotDiffResponse;
    const VERB: Verb = Verb::leader(Access::Right(Right::Own), RowBound::Limited);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }
}

impl LeaderOperation for SnapshotDiffRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::report(self, ctx)).await
    }
}

impl Operation for CancelSnapshotDiffRequest {
    type Reply = CancelSnapshotDiffResponse;
    const VERB: Verb = Verb::leader(Access::Right(Right::Own), RowBound::Few);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(
            self.volume_name(),
            self.bucket_name(),
        ));
    }
}

impl LeaderOperation for CancelSnapshotDiffRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::cancel(self, ctx)).await
    }
}

impl Operation for ListSnapshotDiffJobRequest {
    type Reply = ListSnapshotDiffJobResponse;
    const VERB: Verb = Verb::leader(Access::Right(Right::List), RowBound::Few);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume_name, &self.bucket_name));
    }
}

impl LeaderOperation for ListSnapshotDiffJobRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(service::list(self, ctx)).await
    }
}
