//! Proposes commands, and sends the invalidations that they cause.

use std::collections::HashMap;

use futures::future::BoxFuture;
use ozone_macros::boxed_async;
use ozone_model::grants::ALL_BYTES;
use ozone_proto::namespace::Change;
use ozone_proto::om::{LeaderContext, OmRequest, OmResponse};
use prost::Message;

use crate::error::Result;
use crate::leader::grants::{AccessGuard, Notice};
use crate::ops::operation::{Plan, Proposer};
use crate::ops::session::orphans::Orphans;
use crate::ops::special;
use crate::replica::admission;
use crate::replica::members::check_layout;
use crate::request::runner::Runner;
use crate::request::runner::revoke::Applied;
use crate::request::runner::write::plan_of;
use crate::request::state_machine;
use crate::request::targets::RequestTargets;
use crate::state::message::{decode, session_of};
use crate::store::layout_version::{Feature, LayoutVersion};

#[boxed_async]
impl Proposer for Runner {
    async fn propose(&self, mut request: OmRequest) -> Result<OmResponse> {
        let (session, plan) = (session_of(&request), plan_of(&request)?);
        let targets = request
            .body
            .as_ref()
            .map(RequestTargets::of)
            .unwrap_or_default();
        let Applied {
            mut response,
            revoked,
        } = loop {
            // Without a guard, no attempt meets a delegation.
            if let Some(applied) = self
                .propose_change(&mut request, &plan, &targets.buckets, None)
                .await?
            {
                break applied;
            }
        };
        self.send_invalidations(&mut response, (session, &[]), &revoked)
            .await;
        Ok(response)
    }

    async fn propose_without_revocation(&self, mut request: OmRequest) -> Result<()> {
        let plan = plan_of(&request)?;
        self.propose_raw(&mut request, &plan).await.map(drop)
    }

    async fn would_accept(&self, mut request: OmRequest) -> Result<Vec<bool>> {
        self.decide(&mut request);
        self.leader
            .read(move |store| state_machine::accepted(&request, store))
            .await
    }

    fn recall_bucket<'a>(
        &'a self,
        request: &'a OmRequest,
        bucket: u64,
    ) -> BoxFuture<'a, Result<AccessGuard<'a>>> {
        Box::pin(async move {
            let guard = self.leader.grants.enter(vec![bucket], 0).await;
            guard.cover_all(&ALL_BYTES);
            self.recall(request, &guard).await?;
            Ok(guard)
        })
    }
}

impl Runner {
    /// Proposes the request without revoking leases. Registers the files that it has opened. The reply still contains the
    /// invalidations for [`send_invalidations`](Self::send_invalidations).
    pub(super) async fn propose_raw(
        &self,
        request: &mut OmRequest,
        plan: &Plan,
    ) -> Result<OmResponse> {
        let _turn = admission::log_turn().await;
        let layout = self.decide(request);
        check_layout(layout, plan.since_layout)?;
        if self.leader.group.is_damaged() {
            // A command that reads a corrupt row would keep this OM from applying all later ones.
            let request = Box::new(request.clone());
            self.leader
                .read(move |store| state_machine::trial(&request, store))
                .await?;
        }
        let _proposed = self.leader.proposals.begin();
        let reply = self
            .leader
            .tenure
            .propose(request.encode_to_vec().into())
            .await?;
        let response = decode(reply)?;
        self.register_opens(request, &response);
        Ok(response)
    }

    /// Adds the leader's time and defaults. Returns the layout of the command.
    pub(super) fn decide(&self, request: &mut OmRequest) -> LayoutVersion {
        let layout = self.leader.common_layout();
        let decided = request.leader_context.unwrap_or_default();
        request.leader_context = Some(LeaderContext {
            time_ns: Some(self.leader.clock.wall_ns()),
            uptime_ms: Some(self.leader.moment().uptime_ms),
            replication: Some(self.leader.default_replication.into()),
            undelete_ms: (self.leader.default_undelete)
                .filter(|_| layout.has(Feature::DefaultUndelete))
                .map(|it| it.retention_ms),
            layout_version: Some(layout.0),
            tenure: Some(self.leader.tenure_id),
            needs_session: (session_of(request) != 0).then_some(true),
            private: self.leader.enforces_acls().then_some(true),
            ..decided
        });
        layout
    }

    /// Removes the invalidations from the reply to `author`. Other mounts also need the new sizes of the files that they cache.
    pub(super) fn take_notices(&self, response: &mut OmResponse, author: u64) -> Vec<Change> {
        let mut changes = std::mem::take(&mut response.invalidations);
        let is_shared = |it: &Change| {
            it.name.is_empty()
                && (self.leader.grants.listeners(it.object_id)).any(|id| id != author)
        };
        if changes.iter().any(is_shared) {
            special::add_sizes(response.body.as_ref(), &mut changes);
        }
        changes
    }

    /// Removes the invalidations from the reply, and sends them to all leaseholders except `session`. `revoked` lists
    /// the leases that were already revoked before apply. `buckets` are those of the command, if they are known.
    pub(super) async fn send_invalidations(
        &self,
        response: &mut OmResponse,
        (session, buckets): (u64, &[u64]),
        revoked: &[Change],
    ) {
        let changes = self.take_notices(response, session);
        let gone = changes.iter().filter(|change| change.unlinked);
        let gone: Vec<u64> = gone.map(|change| change.object_id).collect();
        let revoked = revoked.iter().map(|c| ((c.object_id, &c.name), c.content));
        let content: HashMap<_, _> = revoked.collect();
        let notice = |holder, change: &Change| {
            let is_open = || (self.leader.open_files).may_have_open(holder, change.object_id);
            let may_have_pages = || match change.size {
                Some(_) => is_open() || self.leader.grants.is_silent(holder),
                None => change.name.is_empty() && !change.unlinked && is_open(),
            };
            match content.get(&(change.object_id, &change.name)) {
                // The kernel caches pages of open files without a lease, so also after the revocation.
                None | Some(true) if may_have_pages() => Some(Notice::OfOpenFile),
                Some(true) if is_open() => Some(Notice::Awaited),
                None => Some(Notice::Awaited),
                Some(_) => change.unlinked.then_some(Notice::Sent),
            }
        };
        let notified = self.leader.grants.announce(changes, session, notice).await;
        if let Err(error) = Orphans::new(&self.leader, self)
            .release_unneeded((&gone, buckets), &notified)
            .await
        {
            tracing::warn!(%error, "cannot release unlinked files: they keep their space until their sessions end");
        }
    }
}
