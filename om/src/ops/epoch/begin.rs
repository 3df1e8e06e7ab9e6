//! BeginEpoch: raises all counters, and makes the positions of all clients stale.

use ozone_proto::epoch::{BeginEpochRequest, BeginEpochResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::move_log;
use crate::state::{epochs, webhooks};

impl Operation for BeginEpochRequest {
    type Reply = BeginEpochResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for BeginEpochRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        epochs::begin_epoch(ctx, &self.lost.clone().unwrap_or_default())?;
        move_log::begin_following(ctx)?;
        webhooks::interrupt(ctx)?;
        Ok(BeginEpochResponse {})
    }
}
