//! Keeps requests out of the directories in which other sessions may have buffered changes.

use std::ops::ControlFlow;
use std::sync::Arc;

use ozone_proto::namespace::{Change, DelegateDirectoryResponse};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse};
use tokio::sync::MutexGuard;

use super::{Runner, client_body};
use crate::error::Result;
use crate::leader::leases::{AccessGuard, DirectoryId};
use crate::ops;
use crate::ops::operation::{Kind, Operation, WriteOperation};
use crate::request::checks;
use crate::request::targets::{RequestTargets, buckets, directories, files};
use crate::state::message::session_of;
use crate::state::principal::Principal;

impl Runner {
    /// Lets a request for a directory delegation wait for its turn. One that no change needs yet recalls no holder: it
    /// gets a refusal instead.
    pub(super) async fn await_turn(
        &self,
        body: &Body,
        session: u64,
    ) -> ControlFlow<Box<Reply>, Option<MutexGuard<'_, ()>>> {
        let Some((dir, changes)) = body.wanted_delegation().filter(|(dir, _)| dir.bucket != 0)
        else {
            return ControlFlow::Continue(None);
        };
        let leases = &self.leader.leases;
        let turn = Box::pin(leases.delegation_turn(dir)).await;
        if changes == 0 && leases.is_taken(dir, session) {
            return ControlFlow::Break(Box::new(Reply::DelegateDirectory(
                DelegateDirectoryResponse::default(),
            )));
        }
        ControlFlow::Continue(turn)
    }

    /// Registers the request in its buckets, and in the directories that need no lookup. With `is_checked`, the caller's
    /// rights are checked.
    pub(super) async fn enter(
        &self,
        body: &Body,
        targets: RequestTargets,
        session: u64,
        is_checked: bool,
    ) -> Result<AccessGuard<'_>> {
        let leases = &self.leader.leases;
        let buckets = buckets::ids(targets, &self.leader).await?;
        let guard = if body.lease_effects().write_back {
            // The grace period of a new leader exists so that sessions can flush their buffered changes.
            leases.enter_during_grace(buckets, session).await
        } else if ops::kind(body) == Kind::Read {
            leases.enter_to_read(buckets, session).await
        } else {
            leases.enter(buckets, session).await
        };
        if !guard.meets_mounts() {
            guard.cover_all();
        } else if !body.lease_effects().queued {
            guard.cover(&directories::declared(body, guard.buckets(), is_checked));
        }
        Ok(guard)
    }

    /// Recalls other sessions' row delegations of the request's files. A batch waits for no other queue.
    pub(super) async fn recall_rows(&self, body: &Body, guard: &AccessGuard<'_>) {
        let leases = &self.leader.leases;
        if guard.meets_mounts()
            && !body.lease_effects().queued
            && leases.has_row_delegations()
            && let Some(recall) = leases.recall_rows(files::of(body, guard), guard.session())
        {
            recall.await;
        }
    }

    /// Executes a batch with its trailing create. Returns `None`, without an effect, if that would have to wait for the
    /// buffered changes of another mount, which may wait for this batch.
    pub(super) async fn attempt_with_create(
        &self,
        request: &OmRequest,
        principal: Option<Arc<Principal>>,
    ) -> Result<Option<OmResponse>> {
        let (leader, body, session) = (&self.leader, client_body(request)?, session_of(request));
        if !leader.leases.is_grace_over(session) || leader.group.is_out_of_space() {
            return Ok(None);
        }
        let guard = self
            .enter(body, RequestTargets::of(body), session, principal.is_some())
            .await?;
        guard.recall().await;
        self.attempt(request, body, principal, &guard).await
    }

    /// Covers the directories of the request's targets, and those in which it is `predicted` to change names. Returns the
    /// result of [`AccessGuard::cover`].
    pub(super) async fn cover_targets(
        &self,
        request: &OmRequest,
        predicted: &[Change],
        guard: &AccessGuard<'_>,
    ) -> Result<bool> {
        if !guard.meets_mounts() {
            return Ok(true);
        }
        let (body, leader) = (client_body(request)?, &*self.leader);
        let mut footprint = if body.lease_effects().queued {
            leader
                .leases
                .inherit_delegations(guard.session(), &body.new_directories());
            directories::of_batch(body, guard.session(), leader).await?
        } else {
            directories::resolve(body, Principal::of(request).map(Arc::new), leader).await?
        };
        for change in predicted.iter().filter(|change| !change.name.is_empty()) {
            for bucket in guard.buckets() {
                footprint.change(DirectoryId::new(*bucket, change.object_id));
            }
        }
        Ok(guard.cover(&footprint))
    }

    /// Like [`cover_targets`](Self::cover_targets), before the request has any effect. A plain read covers its directories
    /// afterwards instead.
    pub(super) async fn cover_early(
        &self,
        request: &OmRequest,
        body: &Body,
        guard: &AccessGuard<'_>,
    ) -> Result<bool> {
        let is_plain_read =
            ops::kind(body) == Kind::Read && !body.content_access().is_some_and(|it| it.writes());
        if is_plain_read || !guard.meets_mounts() {
            return Ok(true);
        }
        checks::check_size(body)?;
        Box::pin(self.cover_targets(request, &[], guard)).await
    }
}
