//! The path of a batch, which is a list of changes that a mount has already acknowledged.
//!
//! Recalls wait for a batch, so it must never wait for another mount. It differs from other writes in three steps:
//!
//! 1. A trailing create is not acknowledged yet, and may meet a delegation. The batch then goes without it.
//! 2. Its footprint needs no lookup in the directories that are delegated to its sender.
//! 3. If all its directories are delegated, it enters the log without a trial and without a revocation.

use std::collections::HashSet;

use bytes::Bytes;
use ozone_proto::namespace::{BatchRequest, Change, CreateRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse};

use super::Runner;
use super::revoke::Applied;
use crate::error::Result;
use crate::leader::grants::{Author, Footprint, Notice, Revocation};
use crate::ops::inode::batch;
use crate::ops::operation::{LeaseEffects, Plan};
use crate::ops::special;
use crate::request::call::Call;
use crate::request::targets::{RequestTargets, footprint};

pub(super) fn of(request: &OmRequest) -> Option<&BatchRequest> {
    special::as_batch(request.body.as_ref()?)
}

pub(super) fn trailing_create(body: &Body) -> Option<&CreateRequest> {
    batch::trailing_create(special::as_batch(body)?)
}

pub(super) fn without_trailing_create(request: &OmRequest) -> Box<OmRequest> {
    let mut shortened = Box::new(request.clone());
    shortened
        .body
        .iter_mut()
        .for_each(special::skip_trailing_create);
    shortened
}

/// Returns the inodes on which a part of a batch has the effect.
///
/// The other inodes must stay valid in the kernels of other mounts. A `read` there may have recalled the batch by asking for
/// the size. The kernel discards a reply that an invalidation overtakes, and the `read` would stop at the old end.
pub(super) fn inodes_with(request: &OmRequest, effect: fn(&LeaseEffects) -> bool) -> HashSet<u64> {
    let plans = of(request).into_iter().flat_map(batch::plans);
    plans
        .filter_map(|(id, plan)| effect(&plan.effects).then_some(id))
        .collect()
}

impl Runner {
    /// Executes a batch with its trailing create. Returns `None`, without an effect, if that would have to wait for the
    /// buffered changes of another mount, which may wait for this batch.
    pub(super) async fn attempt_with_create(
        &self,
        call: &Call<'_>,
        targets: RequestTargets,
    ) -> Result<Option<OmResponse>> {
        let leader = &self.leader;
        if !leader.grants.is_grace_over(call.session) || leader.group.is_out_of_space() {
            return Ok(None);
        }
        let guard = self.enter(call, targets).await?;
        if !guard.recall().is_empty() {
            return Ok(None);
        }
        self.attempt(call, &guard).await
    }

    /// Returns the directories of the batch. Its new directories inherit the delegations of their parents.
    pub(super) async fn footprint_of_batch(
        &self,
        call: &Call<'_>,
        parts: &BatchRequest,
    ) -> Result<Footprint> {
        let created = batch::new_directories(parts);
        self.leader
            .grants
            .inherit_delegations(call.session, &created);
        footprint::of_batch(call, &self.leader).await
    }

    /// Proposes a batch whose directories are all delegated to its sender. It waits for no other mount, because that
    /// mount may be waiting for those directories.
    pub(super) async fn log_delegated(
        &self,
        request: &mut OmRequest,
        plan: &Plan,
        session: u64,
    ) -> Result<Applied> {
        let written = inodes_with(request, |part| part.content);
        let mut response = self.propose_raw(request, plan).await?;
        let changes = self.take_notices(&mut response, session);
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
    pub(super) async fn revoke_with_create(
        &self,
        create: &CreateRequest,
        changes: &[Change],
        author: Author,
    ) -> Vec<Revocation<'_>> {
        let grants = &self.leader.grants;
        let Some((dir, name)) = create.dir.map(|dir| (dir, create.name.clone())) else {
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
}
