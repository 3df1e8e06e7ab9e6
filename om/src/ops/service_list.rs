//! ServiceList: the addresses and roles of the OMs.

use ozone_proto::om::{ServiceListRequest, ServiceListResponse};

use crate::error::Result;
use crate::operation::{Access, LeaderOperation, Operation, RowBound, Visitor};
use crate::runner::Runner;

impl Operation for ServiceListRequest {
    type Reply = ServiceListResponse;

    fn access(&self) -> Access<'_> {
        Access::Authenticated
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl LeaderOperation for ServiceListRequest {
    async fn serve(&self, runner: &Runner) -> Result<Self::Reply> {
        Ok(runner.services.list(runner.leader.group.leader()))
    }
}
