//! Refuses clients that have seen a state which the database has lost.

use ozone_proto::epoch::Position;
use ozone_proto::om::{OmRequest, OmResponse, Status};

use super::Runner;
use crate::error::OmError;
use crate::ops::epoch::witness::Witness;
use crate::state::message::build_response;

impl Runner {
    pub(crate) fn witness(&self) -> Witness<'_> {
        Witness::new(&self.leader, self)
    }

    /// Returns the refusal for a client at the foreign position `seen`. Only SCM's record can begin an epoch, because a
    /// client may lie.
    pub(crate) async fn refuse_diverged(&self, request: &OmRequest, seen: Position) -> OmResponse {
        let epoch = self.leader.state.position().epoch;
        if seen.epoch >= epoch {
            let confirmed = self.witness().with_deadline().confirm().await;
            if seen.epoch > epoch && confirmed.is_err() {
                let message =
                    "the client knows a newer epoch, so other OMs may have replaced this one";
                return build_response(
                    request,
                    Err(OmError::refused(Status::OmNotInitialized, message)),
                );
            }
        }
        let refusal = OmError::refused(
            Status::Stale,
            "the namespace was restored to an earlier state",
        );
        OmResponse {
            diverged: Some(true),
            position: Some(self.leader.state.position()),
            ..build_response(request, Err(refusal))
        }
    }
}
