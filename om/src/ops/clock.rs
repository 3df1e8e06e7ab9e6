//! AdvanceClock: stores the replicated clock, so that the next leader continues it.

use ozone_proto::namespace::{AdvanceClockRequest, AdvanceClockResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, Rights, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::clock;

impl Operation for AdvanceClockRequest {
    type Reply = AdvanceClockResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::Frees);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: match self.confirms {
                true => Access::Admin,
                false => Access::Internal,
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for AdvanceClockRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        clock::tick(apply, self.confirms)?;
        Ok(AdvanceClockResponse {
            wall_ms: apply.command.now().wall_ms,
        })
    }
}
