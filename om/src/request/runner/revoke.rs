//! Revoke first: a command enters the log only after all leases that contradict it are revoked.
//!
//! The leader predicts the affected inodes and names by a trial apply. Concurrent commands can make the prediction
//! wrong, so the command carries a digest of it. On a mismatch apply has no effect and returns the actual list, and the
//! leader starts again. Commands therefore need no locks, and still share writes of the log.

use std::collections::HashSet;

use bytes::Bytes;
use ozone_common::metric;
use ozone_proto::namespace::Change;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse};

use crate::error::Result;
use crate::leader::grants::{AccessGuard, Author, Notice, Revocation};
use crate::ops::operation::{LeaseEffects, Operation, WriteOperation};
use crate::request::runner::Runner;
use crate::request::state_machine::{self, digest};
use crate::state::message::{decode, session_of};

/// The outcome of a command, to be passed to [`Runner::send_invalidations`].
pub(super) struct Applied {
    /// The reply of apply.
    pub(super) response: OmResponse,
    /// The leases that were revoked before the command was proposed.
    pub(super) revoked: Vec<Change>,
}

/// Returns the inodes on which a part of a batch has the effect.
///
/// The other inodes must stay valid in the kernels of other mounts. A `read` there may have recalled the batch by asking for
/// the size. The kernel discards a reply that an invalidation overtakes, and the `read` would stop at the old end.
fn inodes_with(request: &OmRequest, effect: fn(&LeaseEffects) -> bool) -> HashSet<u64> {
    let parts = request.body.iter().flat_map(Body::part_effects);
    parts
        .filter_map(|(id, effects)| effect(&effects).then_some(id))
        .collect()
}

impl Runner {
    /// Revokes the leases that contradict the request, then proposes it. `buckets` are those that it touches.
    /// Returns `None`, without an effect, if a client's request must recall delegations with its `guard` first.
    ///
    /// Fails if this OM stops leading. There is no timeout: no lease may be granted while the command can still apply.
    pub(super) async fn apply_change(
        &self,
        request: &mut OmRequest,
        buckets: &[u64],
        guard: Option<&AccessGuard<'_>>,
    ) -> Result<Option<Applied>> {
        let body = request.body.as_ref();
        let effects = body.map_or(LeaseEffects::METADATA, Body::lease_effects);
        let anywhere = effects.beyond_buckets;
        let author = Author {
            session: session_of(request),
            caches_old_state: !anywhere && effects.system_call,
        };
        if effects.queued
            && let Some(guard) = guard
            && guard.count_batch(body.and_then(Body::new_files).as_ref())
            && !effects.system_call
        {
            return Box::pin(self.log_delegated(request, author.session))
                .await
                .map(Some);
        }
        if anywhere {
            self.leader.grants.wait_grace_period(author.session).await;
            return Box::pin(self.revoke_and_log(request, author, effects, buckets, guard)).await;
        }
        let Some(unshared) = self.leader.grants.begin_unshared(buckets.to_vec(), author) else {
            return Box::pin(self.revoke_and_log(request, author, effects, buckets, guard)).await;
        };
        let response = decode(self.propose_raw(request).await?)?;
        unshared.applied(&response.invalidations);
        let revoked = Vec::new();
        Ok(Some(Applied { response, revoked }))
    }

    /// Proposes a batch whose directories are all delegated to its sender. It waits for no other mount, because that
    /// mount may be waiting for those directories.
    async fn log_delegated(&self, request: &mut OmRequest, session: u64) -> Result<Applied> {
        let written = inodes_with(request, |part| part.content);
        let mut response = decode(self.propose_raw(request).await?)?;
        let changes = std::mem::take(&mut response.invalidations);
        let (revoked, others): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| change.unlinked);
        // Mounts that have one of the files open are still registered, but have no lease.
        self.leader
            .grants
            .announce(others, session, |_, change| {
                written.contains(&change.object_id).then_some(Notice::Sent)
            })
            .await;
        response.invalidations.clone_from(&revoked);
        Ok(Applied { response, revoked })
    }

    /// Revokes the leases that `changes` contradict. The author of a batch shows all of it but a trailing create already.
    async fn revoke(
        &self,
        request: &OmRequest,
        changes: &[Change],
        author: Author,
    ) -> Vec<Revocation<'_>> {
        let grants = &self.leader.grants;
        let create = request.body.as_ref().and_then(Body::trailing_create);
        let Some((dir, name)) = create.and_then(|it| Some((it.dir?, it.name.clone()))) else {
            return vec![grants.revoke(changes, author).await];
        };
        let (mut created, buffered): (Vec<_>, Vec<_>) = changes
            .iter()
            .cloned()
            .partition(|it| it.object_id == dir.parent_id);
        // Apply checks no prediction of a batch, and may accept a create that the trial has refused.
        if !created.iter().any(|it| it.name == name) {
            created.extend([name, Bytes::new()].map(|name| Change {
                object_id: dir.parent_id,
                name,
                ..Default::default()
            }));
        }
        let exempt = Author {
            caches_old_state: false,
            ..author
        };
        let (created, buffered) = tokio::join!(
            grants.revoke(&created, author),
            grants.revoke(&buffered, exempt)
        );
        vec![created, buffered]
    }

    async fn revoke_and_log(
        &self,
        request: &mut OmRequest,
        author: Author,
        effects: LeaseEffects,
        buckets: &[u64],
        guard: Option<&AccessGuard<'_>>,
    ) -> Result<Option<Applied>> {
        metrics::counter!(metric::OM_TRIAL_APPLIES).increment(1);
        self.decide(request);
        let tried = request.clone();
        let trial = self
            .leader
            .read(move |store| state_machine::trial(&tried, store));
        // The trial has no consistent view, so ignore its errors. Only apply decides the outcome.
        let mut revoked = trial.await.unwrap_or_default();
        // The kernel caches ACLs without a lease, as it does pages.
        let written = inodes_with(request, |part| part.content || part.acl);
        let mut turn: Option<tokio::sync::MutexGuard<'_, ()>> = None;
        loop {
            for change in &mut revoked {
                let is_intact = effects.queued && !written.contains(&change.object_id);
                change.content = effects.content && change.name.is_empty() && !is_intact;
            }
            let revocation = self.revoke(request, &revoked, author).await;
            // The targets may have moved. From here on, the digest reveals that of a name, and no mount gets the lease that
            // it needs to change a file in memory.
            if let Some(guard) = guard
                && !self.cover_targets(request, &revoked, guard).await?
            {
                return Ok(None);
            }
            request
                .leader_context
                .get_or_insert_default()
                .revoked_digest = Some(digest(&revoked));
            let response = decode(self.propose_raw(request).await?)?;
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
    use ozone_proto::om::{CallContext, Status};
    use ozone_raft::{ApplyBatch, Command, StateMachine};
    use prost::Message;

    use super::*;
    use crate::replica::state::OmState;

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
