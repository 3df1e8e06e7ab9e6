//! Adds leases and delegations to a reply.

use std::sync::Arc;

use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use super::Runner;
use crate::error::Result;
use crate::leader::grants::{AccessGuard, Grantor, ReadStamp, Scope};
use crate::ops;
use crate::ops::operation::Plan;
use crate::ops::session::delegations;
use crate::state::principal::Principal;

impl Runner {
    /// Grants the caller's session leases on a reply that was read after `read_stamp`.
    pub(super) async fn grant_leases(
        &self,
        guard: &AccessGuard<'_>,
        principal: Option<&Arc<Principal>>,
        read_stamp: ReadStamp,
        (body, plan): (&Body, &Plan),
        reply: &mut Reply,
    ) {
        let (grants, session) = (&self.leader.grants, guard.session());
        if session == 0 {
            return;
        }
        let Some(leasable) = ops::leasable(body, reply) else {
            return;
        };
        let mut late = leasable.buckets();
        late.retain(|bucket| !guard.buckets().contains(bucket));
        // Invariant: no directory is delegated while another session holds a lease on it.
        let late = grants.enter_during_grace(late, session).await;
        let roots = late.buckets().iter().copied().map(Scope::root);
        let grows = leasable.has_growing_file();
        // Buffered changes pass the delegations of others, and must get no lease beside them.
        if grows
            || !(late.buckets().is_empty() || (late.cover(&roots.collect()) && late.is_clear()))
            || !guard.cover(&leasable.directories(guard.buckets()))
            || (guard.passes() && !guard.is_clear())
        {
            if plan.effects.write_back || grows {
                // The mount caches its new inodes, and the pages of a growing file, so it must hear of their changes.
                grants.lease(session, read_stamp, &Vec::from_iter(leasable.inode_ids()));
                guard.register_directories();
            }
            return;
        }
        let decides = self.may_decide_rights(principal, guard.buckets()).await;
        let is_readable = |id| decides && !self.leader.pending_unlinks.is_pending(&id);
        grants.grant_reply(
            session,
            read_stamp,
            (leasable, guard.buckets()),
            is_readable,
        );
        guard.register_directories();
    }

    /// Adds the delegations of files to a reply. The first in a bucket needs a command.
    pub(super) async fn grant_delegations(
        &self,
        body: &Body,
        reply: &mut Reply,
        guard: &AccessGuard<'_>,
        grantor: &Grantor<'_>,
    ) -> Result<()> {
        ops::grant_delegations(body, reply, grantor);
        if let Some(bucket) = grantor.unrecorded() {
            Box::pin(delegations::record(
                &self.leader,
                self,
                guard.session(),
                bucket,
            ))
            .await?;
            ops::grant_delegations(body, reply, grantor);
        }
        Ok(())
    }
}
