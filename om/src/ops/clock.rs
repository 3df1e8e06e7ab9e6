//! AdvanceClock: stores the replicated clock, so that the next leader continues it.

use ozone_proto::namespace::{AdvanceClockRequest, AdvanceClockResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Visitor, WriteOperation};
use crate::state::apply::Apply;
use crate::state::clock;

impl Operation for AdvanceClockRequest {
    type Reply = AdvanceClockResponse;

    fn access(&self) -> Access<'_> {
        match self.confirms {
            true => Access::Admin,
            false => Access::Internal,
        }
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl WriteOperation for AdvanceClockRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        clock::tick(apply, self.confirms)?;
        Ok(AdvanceClockResponse {
            wall_ms: apply.command.now().wall_ms,
        })
    }
}
