//! BeginEpoch: raises all counters, and makes the positions of all clients stale.

use ozone_proto::epoch::{BeginEpochRequest, BeginEpochResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Visitor, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::move_journal;
use crate::state::history;

impl Operation for BeginEpochRequest {
    type Reply = BeginEpochResponse;

    fn access(&self) -> Access<'_> {
        Access::Internal
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl WriteOperation for BeginEpochRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        history::begin_epoch(ctx, &self.lost.clone().unwrap_or_default())?;
        move_journal::begin_following(ctx)?;
        Ok(BeginEpochResponse {})
    }
}
