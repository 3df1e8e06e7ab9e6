//! The request pipeline that all verbs share: leader check, authorization, recall of delegations, retry cache, prepare,
//! Raft log and leases. Also records the trace span, the metrics and the audit log.

mod sessions;

use std::sync::Arc;
use std::time::Instant;

use ozone_common::metric;
use ozone_common::request::proceed;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status, Type};

use crate::delegations::Grantor;
use crate::error::{OmError, Result, refuse};
use crate::leader::{Leader, decode, session_of};
use crate::leases::{AccessGuard, ReadStamp};
use crate::operation::{
    Access, Kind, LeaderOperation, Operation, Prepare, ReadOperation, RowBound, Target,
    WriteOperation,
};
use crate::revoke::Applied;
use crate::state_machine::{build_response, client_of};
use crate::store::Store;
use crate::targets::RequestTargets;
use crate::{admins, limits, ops, services, snapshots, targets};

/// Maximum number of attempts for a lookup that keeps racing with unlinks.
const MAX_LOOKUP_ATTEMPTS: u32 = 4;
/// Limits of one audit line: the number of targets, and the characters of each.
const AUDIT_TARGETS: usize = 4;
const AUDIT_CHARS: usize = 1024;

/// Executes requests.
pub struct Runner {
    pub leader: Arc<Leader>,
    /// The client addresses of the OMs, for leader hints.
    pub services: services::Services,
}

impl Runner {
    /// Executes one request. Errors are returned in the response.
    pub async fn run(&self, request: OmRequest) -> OmResponse {
        let kind = Type::try_from(request.cmd_type).unwrap_or(Type::UnknownCommand);
        let started = Instant::now();
        let work = async {
            let response = self.execute(&request).await;
            let response = response.unwrap_or_else(|error| build_response(&request, Err(error)));
            audit(kind, &request, &response);
            response
        };
        let id = request.trace_id.as_deref();
        let response = proceed(kind.as_str_name(), id, work).await;
        metrics::counter!(metric::OM_REQUESTS, "op" => kind.as_str_name(), "status" => status_name(&response)).increment(1);
        metrics::histogram!(metric::OM_REQUEST_SECONDS, "op" => kind.as_str_name())
            .record(started.elapsed().as_secs_f64());
        response
    }

    async fn execute(&self, request: &OmRequest) -> Result<OmResponse> {
        let Some(body) = &request.body else {
            return Err(refuse::invalid(format!(
                "request type {} is not supported by this version",
                request.cmd_type
            )));
        };
        let (kind, access) = (ops::kind(body), body.access());
        // Followers refuse these too: a redirect to the leader would not help.
        if access == Access::Internal {
            return Err(admins::internal_only());
        }
        if !self.leader.group.is_leader() {
            return Err(self.not_leader());
        }
        let targets = RequestTargets::of(body);
        self.check_sessions(request, &targets)?;
        admins::authorize(request, access, &self.leader).await?;
        if kind == Kind::Write && targets.snapshot.is_some() {
            return Err(snapshots::reads::read_only());
        }
        if kind == Kind::Read
            && let Some(snapshot) = snapshots::reads::target_of(body, &targets)
        {
            let reply = Box::pin(self.read_snapshot(body, snapshot)).await?;
            return Ok(build_response(request, Ok(reply)));
        }
        let guard = self.enter(body, targets, session_of(request)).await?;
        // A repeated call neither ends nor gets a delegation. The first copy may finish while this one waits for the file.
        let is_repeated =
            || kind == Kind::Write && !matches!(self.leader.state.cached_reply(request), Ok(None));
        let mut repeated = is_repeated();
        let file = match repeated {
            true => None,
            false => self.leader.access_file(body, guard.session()).await?,
        };
        repeated |= file.is_some() && is_repeated();
        let grantor = Grantor {
            leader: &self.leader,
            file: file.as_ref(),
            session: guard.session(),
        };
        if kind == Kind::Write {
            let mut response = self.write(request, &guard).await?;
            if let Some(reply) = response.body.as_mut().filter(|_| !repeated) {
                body.grant_delegations(reply, &grantor);
            }
            return Ok(response);
        }
        let mut attempts = 1;
        loop {
            let read_stamp = self.leader.leases.read_stamp();
            let mut reply = match kind {
                Kind::Leader => self.serve(body).await?,
                _ => self.read(body).await?,
            };
            self.grant_leases(&guard, read_stamp, body, &mut reply)
                .await;
            let resolved = body.resolved_inode(&reply);
            if attempts == MAX_LOOKUP_ATTEMPTS
                || resolved.is_none_or(|id| !self.leader.pending_unlinks.is_pending(id))
            {
                body.grant_delegations(&mut reply, &grantor);
                return Ok(build_response(request, Ok(reply)));
            }
            // The file is being unlinked, and may not be kept for this caller.
            if let Some(id) = resolved {
                self.leader.pending_unlinks.wait_applied(id).await;
            }
            attempts += 1;
        }
    }

    /// Refuses to act for a session that another client has opened.
    fn check_sessions(&self, request: &OmRequest, targets: &RequestTargets) -> Result<()> {
        let client = client_of(request);
        let own_session = std::iter::once(session_of(request));
        for session in own_session.chain(targets.sessions.iter().copied()) {
            if session != 0 && self.leader.open_files.is_foreign(session, client) {
                let message = format!("session {session} belongs to another client");
                return Err(OmError::refused(Status::PermissionDenied, message));
            }
        }
        Ok(())
    }

    /// Waits until no other session holds a delegation of the request's buckets.
    async fn enter(
        &self,
        body: &Body,
        targets: RequestTargets,
        session: u64,
    ) -> Result<AccessGuard<'_>> {
        let leases = &self.leader.leases;
        let buckets = targets::buckets::ids(targets, &self.leader).await?;
        Ok(match body.lease_effects().write_back {
            // The grace period of a new leader exists so that sessions can flush their buffered changes.
            true => leases.enter_during_grace(buckets, session).await,
            false => leases.enter(buckets, session).await,
        })
    }

    /// Grants the caller's session leases on a reply that was read after `read_stamp`.
    async fn grant_leases(
        &self,
        guard: &AccessGuard<'_>,
        read_stamp: ReadStamp,
        body: &Body,
        reply: &mut Reply,
    ) {
        let (leases, session) = (&self.leader.leases, guard.session());
        if session == 0 {
            return;
        }
        let Some(leasable) = body.leasable(reply) else {
            return;
        };
        let delegations = &self.leader.delegations;
        if leasable
            .inode_ids()
            .any(|id| delegations.bypasses(id, session))
        {
            return;
        }
        let mut late = leasable.buckets();
        late.retain(|bucket| !guard.holds(*bucket));
        // Invariant: no bucket is delegated while another session holds a lease on it.
        let _late = leases.enter_during_grace(late, session).await;
        let is_unshared = |id| !delegations.is_held_by_another(id, session);
        leases.grant_reply(session, read_stamp, leasable, is_unshared);
    }

    fn not_leader(&self) -> OmError {
        OmError::NotLeader {
            leader: self.services.address_of(self.leader.group.leader()),
        }
    }

    async fn write(&self, request: &OmRequest, guard: &AccessGuard<'_>) -> Result<OmResponse> {
        let session = guard.session();
        if let Some(response) = self.leader.state.cached_reply(request)? {
            let mut response = decode(response)?;
            // The reply may come from an earlier leader, whose soft state is lost.
            self.register_opens(request, &response);
            self.leader
                .send_invalidations(&mut response, session, &[])
                .await;
            return Ok(response);
        }
        let mut request = request.clone();
        let mut preparation = Prepare::new(&self.leader, session);
        if let Some(body) = &mut request.body {
            self.leader.disk_space.check(body)?;
            limits::check(body)?;
            body.prepare(&mut preparation).await?;
        }
        crate::incremental::run_steps(&request, &self.leader).await?;
        let read_stamp = self.leader.leases.read_stamp();
        let applied = self.leader.apply_change(request.clone(), guard.buckets());
        let Applied {
            mut response,
            revoked,
        } = match Box::pin(applied).await {
            Err(OmError::Raft(ozone_raft::RaftError::NotLeader { leader })) => {
                return Err(OmError::NotLeader {
                    leader: self.services.address_of(leader),
                });
            }
            other => other?,
        };
        drop(preparation);
        self.register_opens(&request, &response);
        if let Some(body) = &request.body {
            let reply = response.body.as_ref();
            body.after_apply(reply, client_of(&request), self).await?;
        }
        self.leader
            .send_invalidations(&mut response, session, &revoked)
            .await;
        if let (Some(body), Some(reply)) = (&request.body, &mut response.body) {
            self.grant_leases(guard, read_stamp, body, reply).await;
        }
        Ok(response)
    }

    fn register_opens(&self, request: &OmRequest, response: &OmResponse) {
        if let (Some(body), Some(reply)) = (&request.body, &response.body) {
            body.register_opens(reply, &self.leader);
        }
    }

    async fn serve(&self, body: &Body) -> Result<Reply> {
        match body.needs_read_barrier(&self.leader) {
            true => self.leader.group.read_barrier().await?,
            false => self.leader.group.confirm_leader().await?,
        }
        body.serve(self).await
    }

    async fn read(&self, body: &Body) -> Result<Reply> {
        let leader = &self.leader;
        leader.group.read_barrier().await?;
        let mut prepared = body.clone();
        prepared.prepare_read(leader).await?;
        let mut reply = match body.row_bound() {
            RowBound::Few => {
                leader
                    .read_cached(move |rows| ops::read(&prepared, rows))
                    .await?
            }
            _ => {
                let read = move |store: &Store| ops::read(&prepared, &store.view());
                leader.read(read).await?
            }
        };
        body.complete(&mut reply, leader).await?;
        Ok(reply)
    }

    async fn read_snapshot(
        &self,
        body: &Body,
        snapshot: snapshots::reads::SnapshotTarget,
    ) -> Result<Reply> {
        self.leader.group.read_barrier().await?;
        let mut reply = snapshots::reads::serve(body, snapshot, &self.leader).await?;
        body.complete(&mut reply, &self.leader).await?;
        Ok(reply)
    }
}

/// Builds a request that the OM itself issues.
pub fn internal_request(kind: Type, body: Body) -> OmRequest {
    OmRequest {
        cmd_type: kind.into(),
        client_id: "om".into(),
        body: Some(body),
        ..Default::default()
    }
}

fn status_name(response: &OmResponse) -> &'static str {
    Status::try_from(response.status).map_or("UNKNOWN", |s| s.as_str_name())
}

/// Writes as many lines as the request's targets need, so that a batch omits no name.
fn audit(kind: Type, request: &OmRequest, response: &OmResponse) {
    if !tracing::enabled!(target: "audit", tracing::Level::DEBUG) {
        return;
    }
    let user = request.user_info.as_ref().map_or("", |u| u.user_name());
    let mut all: Vec<String> = Vec::new();
    if let Some(body) = &request.body {
        body.targets(&mut |target| {
            if !matches!(target, Target::Session(0)) {
                all.push(target.to_string().chars().take(AUDIT_CHARS).collect());
            }
        });
    }
    let none = all.is_empty().then_some(&all[..]);
    for targets in all.chunks(AUDIT_TARGETS).chain(none) {
        tracing::debug!(target: "audit", user, op = kind.as_str_name(), ?targets, ret = status_name(response), "");
    }
}
