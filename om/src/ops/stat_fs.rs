//! StatFs: the capacity and free space of the cluster.

use ozone_proto::namespace::{StatFsRequest, StatFsResponse};

use crate::error::Result;
use crate::operation::{Access, LeaderOperation, Operation, RowBound, Visitor};
use crate::runner::Runner;

impl Operation for StatFsRequest {
    type Reply = StatFsResponse;

    fn access(&self) -> Access<'_> {
        Access::Authenticated
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl LeaderOperation for StatFsRequest {
    async fn serve(&self, runner: &Runner) -> Result<Self::Reply> {
        runner.leader.stat_fs(self).await
    }
}
