//! The steps of a write before and after its command.

use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, OmResponse, Status};

use super::revoke::Applied;
use super::{Runner, recall};
use crate::error::{Result, refuse};
use crate::leader::grants::{AccessGuard, Grantor, ReadStamp};
use crate::ops::inode::incremental_truncate;
use crate::ops::operation::{Plan, Prepare};
use crate::ops::{self, special};
use crate::request::call::Call;
use crate::request::{checks, disk_space, encryption};
use crate::state::message::{client_of, decode, session_of};
use crate::state::target::Target;

impl Runner {
    /// Returns the reply to a repeated call from the retry cache, once mounts have seen its effect.
    pub(crate) async fn replay(&self, request: &OmRequest) -> Result<Option<OmResponse>> {
        let Some(response) = self.leader.state.cached_reply(request)? else {
            return Ok(None);
        };
        let mut response = decode(response)?;
        // The reply may come from an earlier leader, whose soft state is lost.
        self.register_opens(request, &response);
        self.send_invalidations(&mut response, (session_of(request), &[]), &[])
            .await;
        Ok(Some(response))
    }

    pub(super) fn preparation<'a>(&'a self, call: &Call<'a>) -> Prepare<'a> {
        Prepare::new(&self.leader, self, call.request, call.session)
    }

    /// Turns `command`, a copy of the request, into the entry of the log. Returns its plan, which may differ from that
    /// of the request.
    pub(super) async fn prepare(
        &self,
        call: &Call<'_>,
        command: &mut OmRequest,
        preparation: &mut Prepare<'_>,
    ) -> Result<Plan> {
        if changes_files_in_place(call) {
            Box::pin(self.leader.grants.wait_inherited_pages(call.session)).await;
        }
        self.resolve_names(command).await?;
        if let Some(context) = &mut command.context {
            context.known_names.clear();
        }
        if let Some(body) = &mut command.body {
            disk_space::check(self.leader.group.is_out_of_space(), call.plan.space)?;
            checks::check_bounds(body, call.plan.rows)?;
            let scheme = ops::inputs(body).redundancy().map(|it| it.scheme());
            if let Some(scheme) = scheme.transpose()?.flatten() {
                Box::pin(self.leader.blocks.check_datanodes(scheme)).await?;
            }
            ops::prepare(body, preparation).await?;
        }
        encryption::conceal_request(command, &self.leader, self).await?;
        incremental_truncate::run_steps(command, &self.leader, self).await?;
        plan_of(command)
    }

    pub(super) fn register_opens(&self, request: &OmRequest, response: &OmResponse) {
        if let (Some(body), Some(reply)) = (&request.body, &response.body) {
            ops::register_opens(body, reply, &self.leader);
        }
    }

    /// Updates the leader's soft state, sends the invalidations, and grants the caller's leases. `read_stamp` precedes
    /// the command.
    pub(super) async fn finish(
        &self,
        call: &Call<'_>,
        (command, plan): (&OmRequest, &Plan),
        mut applied: Applied,
        guard: &AccessGuard<'_>,
        read_stamp: ReadStamp,
    ) -> Result<OmResponse> {
        let (leader, response) = (&*self.leader, &mut applied.response);
        let body = command.body.as_ref().ok_or_else(refuse::not_applicable)?;
        if plan.effects.write_back {
            leader.grants.note_use(call.session, &inodes_of(body));
        }
        ops::finish(body, response.body.as_ref(), client_of(command), leader).await?;
        // A batch names the files that it removes, and must wait for no other mount.
        if !plan.effects.queued {
            leader.await_creators(&response.invalidations).await;
        }
        self.send_invalidations(response, (call.session, guard.buckets()), &applied.revoked)
            .await;
        if let Some(reply) = &mut response.body {
            self.grant_leases(
                guard,
                call.principal.as_ref(),
                read_stamp,
                (body, plan),
                reply,
            )
            .await;
        }
        Ok(applied.response)
    }

    /// Completes the reply to a write, also one from the retry cache. A repeated call has no `grantor`.
    pub(super) async fn complete_write(
        &self,
        call: &Call<'_>,
        response: &mut OmResponse,
        guard: &AccessGuard<'_>,
        grantor: Option<&Grantor<'_>>,
    ) -> Result<()> {
        if response.status() == Status::QuotaExceeded && !recall::is_job(call.request) {
            Box::pin(self.note_quota_rivals(guard.buckets())).await?;
        }
        let Some(reply) = &mut response.body else {
            return Ok(());
        };
        if let Some(grantor) = grantor {
            self.grant_delegations(call.body, reply, guard, grantor)
                .await?;
        }
        for secret in special::secrets(reply) {
            Box::pin(self.leader.secrets.decrypt(secret)).await?;
        }
        Ok(())
    }
}

/// Plans a command for the log. Unlike a client's request, it may be internal.
pub(super) fn plan_of(command: &OmRequest) -> Result<Plan> {
    let plan = command.body.as_ref().map(ops::plan);
    plan.ok_or_else(refuse::not_applicable)
}

/// Whether the call can change bytes that other mounts cache. Those of a delegation were dropped before its grant.
fn changes_files_in_place(call: &Call<'_>) -> bool {
    let effects = call.plan.effects;
    effects.content
        && !effects.write_back
        && call.plan.content.is_some()
        && !inodes_of(call.body).is_empty()
}

/// Returns the ids of the inodes that the request names.
fn inodes_of(body: &Body) -> Vec<u64> {
    let mut ids = Vec::new();
    ops::targets(body, &mut |target| {
        if let Target::Inode(Some(inode)) = target {
            ids.push(inode.object_id);
        }
    });
    ids
}
