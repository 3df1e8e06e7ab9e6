//! Revoke first: a command enters the log only after all leases that contradict it are revoked.
//!
//! The leader predicts the affected inodes and names by a trial apply. Concurrent commands can make the prediction
//! wrong, so the command carries a digest of it. On a mismatch apply has no effect and returns the actual list, and the
//! leader starts again. Commands therefore need no locks, and still share writes of the log.

use ozone_model::grants::SNAPSHOT_NAMES;
use ozone_proto::namespace::Change;
use ozone_proto::om::{OmRequest, OmResponse};
use ozone_telemetry::metric;

use crate::error::Result;
use crate::leader::grants::{AccessGuard, Author, Revocation};
use crate::ops::inode::batch::new_files;
use crate::ops::operation::Plan;
use crate::request::runner::Runner;
use crate::request::runner::batch;
use crate::request::state_machine::{self, digest};
use crate::state::message::session_of;

/// The outcome of a command, to be passed to [`Runner::send_invalidations`].
pub(super) struct Applied {
    /// The reply of apply.
    pub(super) response: OmResponse,
    /// The leases that were revoked before the command was proposed.
    pub(super) revoked: Vec<Change>,
}

impl Runner {
    /// Revokes the leases that contradict the request, then proposes it. `buckets` are those that it touches.
    /// Returns `None`, without an effect, if a client's request must recall delegations with its `guard` first.
    ///
    /// Fails if this OM stops leading. There is no timeout: no lease may be granted while the command can still apply.
    pub(super) async fn propose_change(
        &self,
        request: &mut OmRequest,
        plan: &Plan,
        buckets: &[u64],
        guard: Option<&AccessGuard<'_>>,
    ) -> Result<Option<Applied>> {
        let effects = plan.effects;
        let anywhere = effects.beyond_buckets;
        let author = Author {
            session: session_of(request),
            caches_old_state: !anywhere && effects.system_call,
        };
        if let Some(guard) = guard
            && let Some(parts) = batch::of(request).filter(|it| !it.is_late)
            && guard.count_batch(new_files(parts).as_ref())
            && !effects.system_call
        {
            return Box::pin(self.log_delegated(request, plan, author.session))
                .await
                .map(Some);
        }
        let _names = match effects.snapshot_names {
            true => Some(Box::pin(self.revoke_snapshot_names()).await),
            false => None,
        };
        if anywhere {
            self.leader.grants.wait_grace_period(author.session).await;
            return Box::pin(self.revoke_and_log(request, author, plan, buckets, guard)).await;
        }
        let Some(unshared) = self.leader.grants.begin_unshared(buckets.to_vec(), author) else {
            return Box::pin(self.revoke_and_log(request, author, plan, buckets, guard)).await;
        };
        let response = self.propose_raw(request, plan).await?;
        unshared.applied(&response.invalidations);
        let revoked = Vec::new();
        Ok(Some(Applied { response, revoked }))
    }

    /// Needs no trial, because one lease covers all names. The author's mount gets the notice like any other.
    async fn revoke_snapshot_names(&self) -> Revocation<'_> {
        let grants = &self.leader.grants;
        grants.wait_grace_period(0).await;
        let names = Change {
            object_id: SNAPSHOT_NAMES,
            ..Default::default()
        };
        let no_mount = Author {
            session: 0,
            caches_old_state: true,
        };
        grants.revoke(&[names], no_mount).await
    }

    async fn revoke_and_log(
        &self,
        request: &mut OmRequest,
        author: Author,
        plan: &Plan,
        buckets: &[u64],
        guard: Option<&AccessGuard<'_>>,
    ) -> Result<Option<Applied>> {
        let effects = plan.effects;
        metrics::counter!(metric::OM_TRIAL_APPLIES).increment(1);
        self.decide(request);
        let tried = request.clone();
        let trial = self
            .leader
            .read(move |store| state_machine::trial(&tried, store));
        // The trial has no consistent view, so ignore its errors. Only apply decides the outcome.
        let mut revoked = trial.await.unwrap_or_default();
        // The kernel caches ACLs without a lease, as it does pages.
        let written = batch::inodes_with(request, |part| part.content || part.acl);
        let mut turn: Option<tokio::sync::MutexGuard<'_, ()>> = None;
        loop {
            for change in &mut revoked {
                let is_intact = effects.queued && !written.contains(&change.object_id);
                change.content = effects.content && change.name.is_empty() && !is_intact;
            }
            let revocation = match request.body.as_ref().and_then(batch::trailing_create) {
                Some(create) => self.revoke_with_create(create, &revoked, author).await,
                None => vec![self.leader.grants.revoke(&revoked, author).await],
            };
            // The targets may have moved. From here on, the digest reveals that of a name, and no mount gets the lease that
            // it needs to change a file in memory.
            if let Some(guard) = guard
                && !self.cover_command(request, &revoked, guard).await?
            {
                return Ok(None);
            }
            request
                .leader_context
                .get_or_insert_default()
                .revoked_digest = Some(digest(&revoked));
            let response = self.propose_raw(request, plan).await?;
            drop(revocation);
            if !response.mispredicted() {
                if effects.acl {
                    // The kernel caches ACLs without a lease, so all holders need a second notice.
                    revoked.clear();
                }
                return Ok(Some(Applied { response, revoked }));
            }
            metrics::counter!(metric::OM_MISPREDICTED_CHANGES).increment(1);
            revoked = response.invalidations;
            if turn.is_none() {
                let bucket = buckets.first().copied().unwrap_or_default();
                turn = Some(self.leader.grants.retry_turn(bucket).await);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::{CreateRequest, DirRef, InodeKind};
    use ozone_proto::om::om_request::Body;
    use ozone_proto::om::{CallContext, Status};
    use ozone_raft::{ApplyBatch, Command, StateMachine};
    use prost::Message;

    use super::*;
    use crate::replica::state::OmState;
    use crate::state::message::decode;

    #[test]
    fn a_mispredicted_command_has_no_effect_and_can_be_proposed_again() {
        let dir = tempfile::tempdir().unwrap();
        let state = OmState::open(dir.path(), 1).unwrap();
        let mut request = OmRequest {
            context: Some(CallContext {
                client_id: Some(vec![1; 16].into()),
                call_id: Some(1),
                ..Default::default()
            }),
            body: Some(Body::Create(CreateRequest {
                dir: Some(DirRef::default()),
                name: "volume".into(),
                kind: InodeKind::Directory.into(),
                exclusive: true,
                ..Default::default()
            })),
            ..Default::default()
        };
        let predicted = state_machine::trial(&request, &state.store().unwrap()).unwrap();
        let mut apply = |index: u64, revoked: &[Change]| {
            request
                .leader_context
                .get_or_insert_default()
                .revoked_digest = Some(digest(revoked));
            let data = request.encode_to_vec().into();
            let batch = ApplyBatch {
                commands: &[Command {
                    index,
                    term: 1,
                    data,
                }],
                position: &index.to_be_bytes(),
            };
            decode(state.apply(batch).unwrap().remove(0)).unwrap()
        };
        let first = apply(1, &[]);
        assert!(first.mispredicted());
        assert_eq!(first.invalidations, predicted);
        assert_eq!(apply(2, &predicted).status(), Status::Ok);
    }
}
