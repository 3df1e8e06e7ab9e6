//! The request pipeline that all verbs share: leader check, authorization, recall of delegations, retry cache, prepare,
//! Raft log and leases.

mod observe;
mod propose;
mod read_index;
mod recall;
mod reservations;
mod revoke;
mod rights;
mod sessions;

use std::sync::Arc;

use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_raft::RaftError;

pub(crate) use self::observe::observed;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::leader::leases::{AccessGuard, ReadStamp};
use crate::leader::write_delegation::Grantor;
use crate::ops;
use crate::ops::inode::incremental_truncate;
use crate::ops::operation::{
    Kind, LeaderOperation, Operation, Prepare, ReadOperation, Serve, WriteOperation,
};
use crate::request::activity::Activity;
use crate::request::runner::revoke::Applied;
use crate::request::targets::{self, RequestTargets};
use crate::request::{authorize, checks, disk_space, read};
use crate::state::message::{build_response, client_of, decode, session_of};
use crate::state::principal::Principal;
use crate::state::snapshots;

/// Maximum number of attempts for a lookup that keeps racing with unlinks.
const MAX_LOOKUP_ATTEMPTS: u32 = 4;

/// Executes requests during one tenure.
pub struct Runner {
    pub leader: Arc<Leader>,
    activity: Arc<Activity>,
}

impl Runner {
    pub(crate) fn new(leader: Arc<Leader>, activity: Arc<Activity>) -> Self {
        Self { leader, activity }
    }

    /// Executes one request. Errors are returned in the response. The end of the tenure abandons the request: its
    /// client repeats it at the next leader.
    pub async fn run(&self, mut request: Box<OmRequest>) -> OmResponse {
        if rights::wants_delegations(&mut request)
            && let Err(error) = Box::pin(self.limit_delegations(&mut request)).await
        {
            return build_response(&request, Err(error));
        }
        let work = async {
            let execute = std::pin::pin!(self.execute_confirmed(&request));
            tokio::select! {
                biased;
                () = self.leader.tenure.ended() => Err(RaftError::LeaderChanged { leader: None }.into()),
                response = execute => response,
            }
        };
        // By reference: the future takes kilobytes, and each future that it is moved into would hold a copy.
        observed(&self.leader, &self.activity, &request, std::pin::pin!(work)).await
    }

    async fn execute_confirmed(&self, request: &OmRequest) -> Result<OmResponse> {
        let response = self.execute_when_unreserved(request).await;
        // A refusal that was not logged may rest on the rows of a deposed leader. Reads have passed a barrier.
        let is_read = request
            .body
            .as_ref()
            .is_some_and(|body| ops::kind(body) == Kind::Read);
        if !is_read && response.as_ref().is_err_and(OmError::is_refusal) {
            Box::pin(self.leader.tenure.read_index()).await?;
        }
        response
    }

    async fn execute(&self, request: &OmRequest) -> Result<OmResponse> {
        let body = client_body(request)?;
        let (kind, access) = (ops::kind(body), body.access());
        let targets = RequestTargets::of(body);
        self.check_sessions(request, &targets)?;
        if body.is_heartbeat() {
            self.leader.open_files.set_protocol(
                session_of(request),
                &targets.sessions,
                request.version(),
            );
        }
        authorize::authorize(request, access, &self.leader).await?;
        if checks::is_from_old_client(request) {
            Box::pin(checks::check_old_client(body, &self.leader)).await?;
        }
        let principal = Principal::of(request).map(Arc::new);
        if kind == Kind::Write && targets.snapshot.is_some() {
            return Err(snapshots::reads::read_only());
        }
        if kind == Kind::Read
            && let Some(snapshot) = read::snapshot_of(body, &targets)
        {
            self.leader.tenure.read_barrier().await?;
            let reply =
                Box::pin(read::read_snapshot(&self.leader, body, snapshot, principal)).await?;
            return Ok(build_response(request, Ok(reply)));
        }
        let guard = self.enter(body, targets, session_of(request)).await?;
        // A repeated call neither ends nor gets a delegation. The first copy may finish while this one waits for the file.
        let is_repeated =
            || kind == Kind::Write && !matches!(self.leader.state.cached_reply(request), Ok(None));
        let mut repeated = is_repeated();
        if let Some(principal) = &principal
            && !repeated
            && self.needs_early_check(principal, body)
        {
            repeated = Box::pin(self.check_early(principal, request, body)).await?;
        }
        let file = match repeated || body.content_access().is_none() {
            true => None,
            false => Box::pin(self.access_file(body, guard.session())).await?,
        };
        repeated |= file.is_some() && is_repeated();
        let grantor = Grantor {
            leader: &self.leader,
            file: file.as_ref(),
            session: guard.session(),
        };
        if kind == Kind::Write {
            let mut response = Box::pin(self.write(request, &guard)).await?;
            if let Some(reply) = response.body.as_mut().filter(|_| !repeated) {
                body.grant_delegations(reply, &grantor);
            }
            return Ok(response);
        }
        // Each branch is boxed, so that a request pays for moving only the state of its own.
        let reply = Box::pin(self.answer(body, principal, &guard, &grantor)).await?;
        Ok(build_response(request, Ok(reply)))
    }

    /// Answers a request that changes nothing.
    async fn answer(
        &self,
        body: &Body,
        principal: Option<Arc<Principal>>,
        guard: &AccessGuard<'_>,
        grantor: &Grantor<'_>,
    ) -> Result<Reply> {
        let mut attempts = 1;
        loop {
            let read_stamp = self.leader.leases.read_stamp();
            let mut reply = match ops::kind(body) {
                Kind::Leader => Box::pin(self.serve(body, principal.clone())).await?,
                _ => self.read(body, principal.clone()).await?,
            };
            self.grant_leases(guard, read_stamp, body, &mut reply).await;
            let resolved = body.resolved_inode(&reply);
            if attempts == MAX_LOOKUP_ATTEMPTS
                || resolved.is_none_or(|id| !self.leader.pending_unlinks.is_pending(id))
            {
                body.grant_delegations(&mut reply, grantor);
                return Ok(reply);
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
            false if ops::kind(body) == Kind::Read => leases.enter_to_read(buckets, session).await,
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
        let is_readable = |id| self.leader.may_delegate_reads(id, session);
        leases.grant_reply(session, read_stamp, leasable, is_readable);
    }

    async fn write(&self, request: &OmRequest, guard: &AccessGuard<'_>) -> Result<OmResponse> {
        let session = guard.session();
        if let Some(response) = self.leader.state.cached_reply(request)? {
            let mut response = decode(response)?;
            // The reply may come from an earlier leader, whose soft state is lost.
            self.register_opens(request, &response);
            self.send_invalidations(&mut response, session, &[]).await;
            return Ok(response);
        }
        let mut preparation = Prepare::new(&self.leader, self, request, session);
        let mut request = request.clone();
        self.resolve_names(&mut request).await?;
        if let Some(body) = &mut request.body {
            disk_space::check(self.leader.group.is_out_of_space(), body)?;
            checks::check_size(body)?;
            body.prepare(&mut preparation).await?;
        }
        incremental_truncate::run_steps(&request, &self.leader, self).await?;
        let read_stamp = self.leader.leases.read_stamp();
        let Applied {
            mut response,
            revoked,
        } = self.apply_change(&mut request, guard.buckets()).await?;
        drop(preparation);
        self.register_opens(&request, &response);
        if let Some(body) = &request.body {
            let reply = response.body.as_ref();
            body.after_apply(reply, client_of(&request), &self.leader)
                .await?;
        }
        self.send_invalidations(&mut response, session, &revoked)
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

    async fn serve(&self, body: &Body, principal: Option<Arc<Principal>>) -> Result<Reply> {
        match body.needs_read_barrier(&self.leader) {
            true => self.leader.tenure.read_barrier().await?,
            false => self.leader.tenure.read_index().await.map(drop)?,
        }
        body.serve(&Serve {
            leader: &self.leader,
            proposer: self,
            principal,
        })
        .await
    }

    async fn read(&self, body: &Body, principal: Option<Arc<Principal>>) -> Result<Reply> {
        let leader = &self.leader;
        leader.tenure.read_barrier().await?;
        // A body takes a kilobyte, and each future on the way would hold a copy.
        let mut prepared = Box::new(body.clone());
        prepared.prepare_read(leader).await?;
        read::read_live(leader, body, prepared, principal).await
    }
}

/// Returns the body of a client's request. Followers refuse an unknown or internal one too: the leader would not help.
pub(crate) fn client_body(request: &OmRequest) -> Result<&Body> {
    match &request.body {
        None => Err(refuse::invalid(format!(
            "request type {} is not supported by this version: the client has protocol {}, this OM {}; upgrade the OMs",
            request.cmd_type,
            request.version(),
            ozone_proto::CLIENT_VERSION
        ))),
        Some(body) if body.access() == Access::Internal => Err(authorize::internal_only()),
        Some(body) => Ok(body),
    }
}
