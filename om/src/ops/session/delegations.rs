//! DelegateRange, ReturnDelegation and UpdateSession (docs/design/caching.md).

use ozone_common::ids::SessionId;
use ozone_model::grants::{byte_range, bytes_of};
use ozone_proto::namespace::{
    DelegateRangeRequest, DelegateRangeResponse, GetAttrRequest, Inode, ReturnDelegationRequest,
    ReturnDelegationResponse, UpdateSessionRequest, UpdateSessionResponse,
};
use ozone_proto::om::om_request::Body;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse, unless_refused};
use crate::leader::Leader;
use crate::ops::operation::{
    ContentAccess, LeaderOperation, Operation, Plan, Proposer, RowBound, Serve, Space, Targets,
    Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::message::internal_request;
use crate::state::reads::inode;
use crate::state::target::Target;
use crate::state::{mirror, namespace};
use crate::tables;

impl Operation for DelegateRangeRequest {
    type Reply = DelegateRangeResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        ..Verb::leader(Access::Right(Right::Write), RowBound::Few)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn plan(&self) -> Plan {
        Plan {
            content: self
                .bytes
                .map(|bytes| ContentAccess::Claim(bytes_of(bytes))),
            ..Self::VERB.plan()
        }
    }
}

impl LeaderOperation for DelegateRangeRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (leader, bytes) = (ctx.leader, bytes_of(self.bytes.unwrap_or_default()));
        let dir = *namespace::ref_of(self.r#ref.as_ref())?.1;
        if bytes.is_empty() || dir.snapshot != 0 {
            return Err(refuse::invalid(
                "only bytes of a live file can be delegated",
            ));
        }
        if !leader.open_files.has_leases(ctx.session) {
            return Err(refuse::session(ctx.session));
        }
        let Some(file) = read_writable(self, ctx)
            .await?
            .filter(|it| ctx.grantor.accepts_writes(it))
        else {
            return Ok(DelegateRangeResponse::default());
        };
        record(leader, ctx.proposer, ctx.session, dir.bucket_id).await?;
        let granted = ctx.grantor.delegate_range(&file, &bytes).await;
        // Only now is the size exact: no other client can change it through these bytes.
        let inode = read_writable(self, ctx).await?;
        Ok(DelegateRangeResponse {
            granted: granted
                .filter(|_| inode.is_some())
                .map(|it| byte_range(&it)),
            inode,
        })
    }
}

/// Returns the file, or `None` if its bucket is the read-only target of a mirror.
async fn read_writable(request: &DelegateRangeRequest, ctx: &Serve<'_>) -> Result<Option<Inode>> {
    let leader = ctx.leader;
    let mut get = GetAttrRequest {
        r#ref: request.r#ref.clone(),
        ..Default::default()
    };
    leader
        .open_files
        .refresh_location(get.r#ref.as_mut(), ctx.principal.as_deref());
    let found = leader.read_cached(move |rows| {
        let file = inode::get_attr(&get, rows)?.inode;
        let writable = mirror::check_writable(rows, namespace::ref_of(get.r#ref.as_ref())?.1);
        Ok(unless_refused(writable)?.and(file))
    });
    found.await
}

impl Operation for ReturnDelegationRequest {
    type Reply = ReturnDelegationResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        unblocks_others: true,
        ..Verb::leader(Access::Authenticated, RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
    }
}

impl LeaderOperation for ReturnDelegationRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        if self.stalled.is_empty() {
            ctx.leader.waits.note_return(self.session);
        }
        match ctx.leader.grants.returned(self, ctx.grantor.call) {
            true => Ok(ctx.leader.grants.report_stalls(self)),
            false => Err(refuse::invalid(
                "too many files have unsent writes: send some, and try again",
            )),
        }
    }
}

impl Operation for UpdateSessionRequest {
    type Reply = UpdateSessionResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Few, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for UpdateSessionRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let id = SessionId(self.session);
        if let Some(mut row) = tables::SESSION.get(ctx, &id)? {
            if let Some(dormant_ms) = self.dormant_ms {
                row.dormant_ms = dormant_ms;
            } else {
                let buckets = &mut row.delegated_buckets.get_or_insert_default().ids;
                buckets.retain(|bucket| !self.removed.contains(bucket));
                buckets.extend(&self.added);
                buckets.sort_unstable();
                buckets.dedup();
            }
            ctx.put(tables::SESSION, &id, &row);
        }
        Ok(UpdateSessionResponse {})
    }
}

/// See [`Grants::record`](crate::leader::grants::Grants::record). The caller has checked the session's rights.
pub(crate) async fn record(
    leader: &Leader,
    proposer: &dyn Proposer,
    session: u64,
    bucket: u64,
) -> Result<()> {
    leader
        .grants
        .record(session, bucket, |command| propose(proposer, command))
        .await
}

/// Removes the buckets without delegations from the rows of the sessions.
pub(crate) async fn clear_records(leader: &Leader, proposer: &dyn Proposer) -> Result<()> {
    leader
        .grants
        .clear_records(|command| propose(proposer, command))
        .await
}

pub(crate) async fn propose(proposer: &dyn Proposer, command: UpdateSessionRequest) -> Result<()> {
    proposer
        .propose_without_revocation(internal_request(Body::UpdateSession(command)))
        .await
}
