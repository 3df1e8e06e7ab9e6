//! Stores the position of the OM service, and suspends deletion when it has begun an epoch (docs/design/raft.md).

use ozone_proto::epoch::{OmRecord, Position};

use super::suspension::suspend;
use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{OmWitnessRow, ROW_VERSION};

const REASON: &str = "the OM has begun a new epoch";

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WitnessOm {
    #[prost(message, required, tag = "1")]
    pub(crate) record: OmRecord,
    /// The stored position with which the OM has compared its history.
    #[prost(message, optional, tag = "2")]
    pub(crate) expected: Option<Position>,
    #[prost(uint64, tag = "3")]
    pub(crate) at_ms: u64,
}

fn stored_position(view: View<'_>) -> Option<Position> {
    view.model.om_witness().record.as_ref()?.position
}

impl Op for WitnessOm {
    fn name(&self) -> &'static str {
        "WitnessOm"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        // The second position makes a retry idempotent.
        match [self.expected, self.record.position].contains(&stored_position(view)) {
            true => Ok(()),
            false => Err(Refusal::bad_state(
                "the position of",
                "the OM",
                "not the expected one",
            )),
        }
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let model = view.model;
        if self.record.position.unwrap_or_default().epoch
            != stored_position(view).unwrap_or_default().epoch
        {
            let reason = match model.suspension() {
                None => REASON.to_owned(),
                Some(earlier) if earlier.reason.contains(REASON) => earlier.reason.clone(),
                Some(earlier) => format!("{}, and {REASON}", earlier.reason),
            };
            suspend(model, &reason, self.at_ms, out);
        }
        out.push(Change::OmWitness(OmWitnessRow {
            version: ROW_VERSION,
            record: Some(self.record.clone()),
            scm_epoch: model.epoch().number,
        }));
        Ok(Outcome::Done)
    }
}
