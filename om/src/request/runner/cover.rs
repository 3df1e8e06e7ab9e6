//! Keeps requests out of the directories and files in which other sessions may have buffered changes.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use ozone_model::grants::ALL_BYTES;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{Change, DelegateDirectoryResponse};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse};
use tokio::sync::MutexGuard;

use super::{Runner, client_body};
use crate::error::Result;
use crate::leader::grants::{AccessGuard, Scope};
use crate::ops;
use crate::ops::operation::{ContentAccess, Kind, Operation, WriteOperation};
use crate::request::checks;
use crate::request::targets::{RequestTargets, buckets, footprint};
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
        let grants = &self.leader.grants;
        let turn = Box::pin(grants.delegation_turn(dir)).await;
        if changes == 0 && grants.is_taken(dir, session) {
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
        let grants = &self.leader.grants;
        let buckets = buckets::ids(targets, &self.leader).await?;
        let is_write_back = body.lease_effects().write_back;
        let guard = match is_write_back || ops::kind(body) == Kind::Read {
            true => grants.enter_during_grace(buckets, session).await,
            false => grants.enter(buckets, session).await,
        };
        if is_write_back && body.trailing_create().is_none() {
            // Its sender's delegations have kept all conflicts away, and other mounts may be waiting for their return.
            guard.pass();
        }
        if matches!(body.content_access(), Some(ContentAccess::Claim(_))) {
            guard.take_ticket();
        }
        if !guard.meets_mounts() {
            guard.cover_all(&ALL_BYTES);
        } else if !is_write_back {
            guard.cover(&footprint::declared(body, guard.buckets(), is_checked));
        }
        Ok(guard)
    }

    /// Returns the bytes that the request needs of each of its files.
    pub(super) fn bytes_of(&self, body: &Body, guard: &AccessGuard<'_>) -> Range<u64> {
        let is_mount = self.leader.grants.is_mount(guard.session());
        // Other clients see only published content.
        let reads_objects = !is_mount
            && ops::kind(body) == Kind::Read
            && guard
                .buckets()
                .iter()
                .all(|id| BucketId(*id).is_object_store());
        ContentAccess::bytes(body.content_access().filter(|_| !reads_objects), is_mount)
    }

    /// Executes a batch with its trailing create. Returns `None`, without an effect, if that would have to wait for the
    /// buffered changes of another mount, which may wait for this batch.
    pub(super) async fn attempt_with_create(
        &self,
        request: &OmRequest,
        principal: Option<Arc<Principal>>,
    ) -> Result<Option<OmResponse>> {
        let (leader, body, session) = (&self.leader, client_body(request)?, session_of(request));
        if !leader.grants.is_grace_over(session) || leader.group.is_out_of_space() {
            return Ok(None);
        }
        let guard = self
            .enter(body, RequestTargets::of(body), session, principal.is_some())
            .await?;
        if !guard.recall().is_empty() {
            return Ok(None);
        }
        self.attempt(request, body, principal, &guard).await
    }

    /// Covers the request's targets, and its `predicted` changes. Returns false if it must recall, and start again.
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
        let effects = body.lease_effects();
        let bytes = (!effects.write_back).then(|| self.bytes_of(body, guard));
        let mut found = if effects.queued {
            leader
                .grants
                .inherit_delegations(guard.session(), &body.new_directories());
            footprint::of_batch(body, guard.session(), leader).await?
        } else {
            footprint::resolve(
                body,
                Principal::of(request).map(Arc::new),
                bytes.clone(),
                leader,
            )
            .await?
        };
        for (change, bucket) in predicted
            .iter()
            .flat_map(|it| guard.buckets().iter().map(move |id| (it, *id)))
        {
            let scope = Scope::new(bucket, change.object_id);
            if !change.name.is_empty() {
                found.change(scope);
            } else if let Some(bytes) = &bytes {
                // A file may have been created and delegated since the targets were resolved.
                found.access(scope, bytes);
            }
        }
        Ok(guard.cover(&found) || guard.passes())
    }

    /// Like [`cover_targets`](Self::cover_targets), before the request has any effect. A read covers its footprint
    /// afterwards instead.
    pub(super) async fn cover_early(
        &self,
        request: &OmRequest,
        body: &Body,
        guard: &AccessGuard<'_>,
    ) -> Result<bool> {
        if ops::kind(body) == Kind::Read || !guard.meets_mounts() {
            return Ok(true);
        }
        checks::check_size(body)?;
        Box::pin(self.cover_targets(request, &[], guard)).await
    }
}
