//! Answers the requests that change nothing.

use ozone_model::grants::SNAPSHOT_NAMES;
use ozone_proto::om::om_response::Body as Reply;

use super::Runner;
use crate::error::Result;
use crate::leader::grants::{AccessGuard, Grantor};
use crate::ops::operation::{Inputs, Kind, Serve};
use crate::ops::session::open;
use crate::ops::{self, special};
use crate::request::call::Call;
use crate::request::read::{Recorded, SnapshotTarget, read_live, read_recorded, read_snapshot};
use crate::state::message::is_ordinary;

/// Maximum number of attempts for a lookup that keeps racing with unlinks.
const MAX_LOOKUP_ATTEMPTS: u32 = 4;

impl Runner {
    /// Returns the reply with its leases and delegations, or `None` if the request has met a delegation.
    pub(super) async fn answer(
        &self,
        call: &Call<'_>,
        guard: &AccessGuard<'_>,
        grantor: &Grantor<'_>,
    ) -> Result<Option<Reply>> {
        let (body, principal) = (call.body, call.principal.as_ref());
        let mut attempts = 1;
        loop {
            let read_stamp = self.leader.grants.read_stamp();
            let reply = match call.verb.kind {
                Kind::Leader => Some(Box::pin(self.serve(call, grantor)).await?),
                _ => self.read(call, guard).await?,
            };
            let Some(mut reply) = reply else {
                return Ok(None);
            };
            self.grant_leases(guard, principal, read_stamp, (body, &call.plan), &mut reply)
                .await;
            let resolved = special::resolved_inode(&reply);
            if attempts == MAX_LOOKUP_ATTEMPTS
                || resolved.is_none_or(|id| !self.leader.pending_unlinks.is_pending(&id))
            {
                self.grant_delegations(body, &mut reply, guard, grantor)
                    .await?;
                return Ok(Some(reply));
            }
            // The file is being unlinked, and may not be kept for this caller.
            if let Some(id) = resolved {
                self.leader.pending_unlinks.wait_applied(&id).await;
            }
            attempts += 1;
        }
    }

    /// Nothing in a snapshot changes, so only its name gets a lease.
    pub(super) async fn answer_from_snapshot(
        &self,
        call: &Call<'_>,
        snapshot: SnapshotTarget,
    ) -> Result<Reply> {
        let grants = &self.leader.grants;
        let may_lease = call.session != 0 && matches!(snapshot, SnapshotTarget::List);
        let read_stamp = grants.read_stamp();
        self.leader.tenure.read_barrier().await?;
        let mut reply = read_snapshot(&self.leader, call, snapshot).await?;
        if may_lease
            && let Reply::Lookup(found) = &mut reply
            && let Some(root) = &mut found.inode
        {
            root.leased = grants.lease(call.session, read_stamp, &[SNAPSHOT_NAMES]);
        }
        Ok(reply)
    }

    async fn serve(&self, call: &Call<'_>, grantor: &Grantor<'_>) -> Result<Reply> {
        if !call.verb.confirms_leadership {
            self.leader.tenure.read_barrier().await?;
        }
        let ctx = Serve {
            leader: &self.leader,
            session: call.session,
            proposer: self,
            grantor,
            principal: call.principal.clone(),
            is_ordinary: is_ordinary(call.request),
        };
        ops::serve(call.body, &ctx).await
    }

    async fn read(&self, call: &Call<'_>, guard: &AccessGuard<'_>) -> Result<Option<Reply>> {
        let (leader, principal) = (&self.leader, call.principal.as_deref());
        leader.tenure.read_barrier().await?;
        // A body takes a kilobyte, and each future on the way would hold a copy.
        let mut prepared = Box::new(call.body.clone());
        if let Inputs::Location(inode) = ops::inputs(&mut prepared) {
            leader.open_files.refresh_location(inode, principal);
        }
        if let Some(opening) = call.plan.opens {
            open::hold(leader, opening).await?;
        }
        if !guard.meets_mounts() {
            return read_live(leader, call, prepared).await.map(Some);
        }
        let bytes = self.bytes_of(call, guard);
        let Recorded {
            outcome,
            footprint,
            unapplied,
        } = read_recorded(leader, call, prepared, bytes, guard.unsent()).await?;
        if !guard.cover(&footprint) || !guard.check_unsent(&unapplied, &footprint) {
            return Ok(None);
        }
        let mut reply = outcome?;
        ops::complete(call.body, &mut reply, leader, principal).await?;
        Ok(Some(reply))
    }
}
