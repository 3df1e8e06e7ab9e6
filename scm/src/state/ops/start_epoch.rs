//! Starts an epoch: raises the counters, closes all pipelines, replaces the signing key and suspends deletion.

use super::suspension::suspend;
use super::{ClosePipeline, Op, Outcome, Refusal, RotateSecretKey, sequence};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{EpochRow, JoinTokensRow, ROW_VERSION, SequenceRow, uuid_bytes};

/// The other counters may advance this much faster than that of containers, which stays below the time in ms.
const IDS_PER_MS: u64 = 1000;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StartEpoch {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(string, tag = "2")]
    pub(crate) reason: String,
    /// The creation time of the key is the start of the epoch.
    #[prost(message, required, tag = "3")]
    pub(crate) key: RotateSecretKey,
}

impl Op for StartEpoch {
    fn name(&self) -> &'static str {
        "StartEpoch"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        if self.number <= view.model.last_of(sequence::CONTAINER_ID) {
            return Err(Refusal::bad_state("epoch", self.number, "in the past"));
        }
        self.key.validate(view)
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let (version, at_ms) = (ROW_VERSION, self.key.created_ms);
        out.push(Change::Epoch(EpochRow {
            version,
            number: self.number,
            started_ms: at_ms,
        }));
        for &name in sequence::ALL {
            let last = match name {
                sequence::CONTAINER_ID => self.number,
                _ => self.number.saturating_mul(IDS_PER_MS),
            };
            if last > view.model.last_of(name) {
                out.push(Change::Sequence(
                    name.to_owned(),
                    SequenceRow { version, last },
                ));
            }
        }
        for pipeline in view.model.pipelines() {
            let id = uuid_bytes(pipeline.id);
            ClosePipeline { id, at_ms }.apply(view, out)?;
        }
        // A token may have been used in the lost time.
        out.push(Change::JoinTokens(JoinTokensRow::default()));
        // The recorded hosts may be lost or removed. Those that run report again.
        if !view.model.services().hosts.is_empty() {
            let mut row = view.model.services().clone();
            row.hosts.clear();
            out.push(Change::Services(row));
        }
        suspend(view.model, &self.reason, at_ms, out);
        self.key.apply(view, out)
    }
}
