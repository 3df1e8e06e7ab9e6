//! QueueRevocation: the revocations that the OM owes to SCM. They are replicated, so that neither the death of the leader
//! nor an outage of SCM loses one. `workers/revocations.rs` delivers them.

use ozone_om_schema::{Counter, RevocationKey};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{QueueRevocationRequest, QueueRevocationResponse};
use ozone_security::trust::BLOCK_TOKENS_OF;

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{
    Operation, Proposer, RowBound, Serve, Space, Targets, Verb, WriteOperation,
};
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

fn queue(apply: &mut Apply<'_>, id: &str) {
    if apply.command.layout.has(Feature::QueuedRevocations) {
        let now_ms = Counter(apply.time_ms().unsigned_abs());
        apply.put(tables::REVOCATION, &RevocationKey::new(id), &now_ms);
    }
}

/// Queues the revocation of the block tokens that `user` has.
pub(crate) fn queue_block_tokens(apply: &mut Apply<'_>, user: &str) {
    queue(apply, &format!("{BLOCK_TOKENS_OF}{user}"));
}

/// Queues the revocation of `id` by a command of its own. Returns the time of its entry, or `None` during an upgrade.
pub(super) async fn add(id: String, ctx: &Serve<'_>) -> Result<Option<Counter>> {
    if !ctx.leader.common_layout().has(Feature::QueuedRevocations) {
        return Ok(None);
    }
    let key = RevocationKey::new(&id);
    let request = QueueRevocationRequest { id, done_ms: None };
    let body = Body::QueueRevocation(request);
    ctx.proposer.propose_checked(body).await?;
    let entry = ctx
        .leader
        .read_cached(move |rows| tables::REVOCATION.get(rows, &key));
    entry.await
}

/// Removes the entry for `id` that was queued at `queued_ms`.
pub(crate) async fn remove(id: String, queued_ms: Counter, proposer: &dyn Proposer) -> Result<()> {
    let done_ms = Some(queued_ms.0);
    let body = Body::QueueRevocation(QueueRevocationRequest { id, done_ms });
    proposer.propose_checked(body).await.map(drop)
}
