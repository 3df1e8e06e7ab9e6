//! QueueRevocation: the revocations that the OM owes to SCM. They are replicated, so that neither the death of the leader
//! nor an outage of SCM loses one. `workers/revocations.rs` delivers them.

use ozone_om_schema::{Counter, RevocationKey};
use ozone_proto::om::{QueueRevocationRequest, QueueRevocationResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::store::layout_version::Feature;
use crate::tables;

impl Operation for QueueRevocationRequest {
    type Reply = QueueRevocationResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::QueuedRevocations.layout(),
        ..Verb::write(Access::Internal, RowBound::Few, Space::Frees)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for QueueRevocationRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let key = RevocationKey::new(&self.id);
        if self.done_ms.is_none() {
            queue(apply, &self.id);
        } else if tables::REVOCATION.get(apply, &key)? == self.done_ms.map(Counter) {
            // An entry that was queued again during the delivery stays.
            apply.delete(tables::REVOCATION, &key);
        }
        Ok(QueueRevocationResponse {})
    }
}

/// Queues the revocation of `id`.
pub(crate) fn queue(apply: &mut Apply<'_>, id: &str) {
    if apply.command.layout.has(Feature::QueuedRevocations) {
        let now_ms = Counter(apply.time_ms().unsigned_abs());
        apply.put(tables::REVOCATION, &RevocationKey::new(id), &now_ms);
    }
}
