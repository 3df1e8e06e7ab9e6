//! Keeps requests out of the directories and files in which other sessions may have buffered changes.

use std::ops::{ControlFlow, Range};

use ozone_model::grants::ALL_BYTES;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{Change, DelegateDirectoryResponse};
use ozone_proto::om::OmRequest;
use ozone_proto::om::om_response::Body as Reply;
use tokio::sync::MutexGuard;

use super::{Runner, batch};
use crate::error::Result;
use crate::leader::grants::{AccessGuard, Scope};
use crate::ops::operation::{ContentAccess, Kind};
use crate::ops::special;
use crate::request::call::Call;
use crate::request::checks;
use crate::request::targets::{RequestTargets, buckets, footprint};

impl Runner {
    /// Lets a request for a directory delegation wait for its turn. One that no change needs yet recalls no holder: it
    /// gets a refusal instead.
    pub(super) async fn await_turn(
        &self,
        call: &Call<'_>,
    ) -> ControlFlow<Box<Reply>, Option<MutexGuard<'_, ()>>> {
        let Some((dir, changes)) = call
            .plan
            .wanted_delegation
            .filter(|(dir, _)| dir.bucket != 0)
        else {
            return ControlFlow::Continue(None);
        };
        let grants = &self.leader.grants;
        let turn = Box::pin(grants.delegation_turn(dir)).await;
        if changes == 0 && grants.is_taken(dir, call.session) {
            return ControlFlow::Break(Box::new(Reply::DelegateDirectory(
                DelegateDirectoryResponse::default(),
            )));
        }
        ControlFlow::Continue(turn)
    }

    /// Registers the request in its buckets, and in the directories that need no lookup.
    pub(super) async fn enter(
        &self,
        call: &Call<'_>,
        targets: RequestTargets,
    ) -> Result<AccessGuard<'_>> {
        let grants = &self.leader.grants;
        let buckets = buckets::ids(targets, &self.leader).await?;
        let is_write_back = call.plan.effects.write_back;
        let guard = match is_write_back || call.verb.kind == Kind::Read {
            true => grants.enter_during_grace(buckets, call.session).await,
            false => grants.enter(buckets, call.session).await,
        };
        if is_write_back && batch::trailing_create(call.body).is_none() {
            // Its sender's delegations have kept all conflicts away, and other mounts may be waiting for their return.
            guard.pass();
        }
        if matches!(call.plan.content, Some(ContentAccess::Claim(_))) {
            guard.take_ticket();
        }
        if !guard.meets_mounts() {
            guard.cover_all(&ALL_BYTES);
        } else if !is_write_back {
            guard.cover(&footprint::declared(call, guard.buckets()));
        }
        Ok(guard)
    }

    /// Returns the bytes that the request needs of each of its files.
    pub(super) fn bytes_of(&self, call: &Call<'_>, guard: &AccessGuard<'_>) -> Range<u64> {
        // By its row: after a failover, a mount's read can arrive before its first renewal.
        let is_mount = self.leader.open_files.has_leases(guard.session());
        // Other clients see only published content.
        let reads_objects = !is_mount
            && call.verb.kind == Kind::Read
            && guard
                .buckets()
                .iter()
                .all(|id| BucketId(*id).is_object_store());
        ContentAccess::bytes(
            call.plan.content.clone().filter(|_| !reads_objects),
            is_mount,
        )
    }

    /// Covers the request's targets, and its `predicted` changes. Returns false if it must recall, and start again.
    async fn cover_targets(
        &self,
        call: &Call<'_>,
        predicted: &[Change],
        guard: &AccessGuard<'_>,
    ) -> Result<bool> {
        let bytes = (!call.plan.effects.write_back).then(|| self.bytes_of(call, guard));
        let mut found = match special::as_batch(call.body) {
            Some(parts) => self.footprint_of_batch(call, parts).await?,
            None => footprint::resolve(call, bytes.clone(), &self.leader).await?,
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
        call: &Call<'_>,
        guard: &AccessGuard<'_>,
    ) -> Result<bool> {
        if call.verb.kind == Kind::Read || !guard.meets_mounts() {
            return Ok(true);
        }
        checks::check_bounds(call.body, call.plan.rows)?;
        Box::pin(self.cover_targets(call, &[], guard)).await
    }

    /// Like [`cover_targets`](Self::cover_targets), for the prepared command, whose locations may be newer.
    pub(super) async fn cover_command(
        &self,
        command: &OmRequest,
        predicted: &[Change],
        guard: &AccessGuard<'_>,
    ) -> Result<bool> {
        if !guard.meets_mounts() {
            return Ok(true);
        }
        self.cover_targets(&Call::plan(command)?, predicted, guard)
            .await
    }
}
