//! The request pipeline that all verbs share: leader check, authorization, recall of delegations, retry cache, prepare,
//! Raft log and leases.

mod closes;
mod cover;
mod epoch;
mod observe;
mod propose;
mod read_index;
mod recall;
mod reservations;
mod revoke;
mod rights;
mod sessions;
mod tails;

use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_raft::RaftError;

pub(crate) use self::observe::observed;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::{AccessGuard, Grantor, ReadStamp, Scope};
use crate::ops;
use crate::ops::inode::incremental_truncate;
use crate::ops::operation::{
    Kind, LeaderOperation, Operation, Prepare, ReadOperation, Serve, WriteOperation,
};
use crate::ops::session::delegations;
use crate::ops::session::orphans::Orphans;
use crate::request::activity::Activity;
use crate::request::runner::revoke::Applied;
use crate::request::targets::RequestTargets;
use crate::request::{authorize, checks, disk_space, encryption, read};
use crate::state::message::{
    build_response, client_of, decode, is_from_hadoop_client, is_ordinary, session_of,
};
use crate::state::principal::Principal;
use crate::state::snapshots;
use crate::state::target::Target;

/// Maximum number of attempts for a lookup that keeps racing with unlinks.
const MAX_LOOKUP_ATTEMPTS: u32 = 4;
/// After this many attempts that met further delegations, a request recalls all directories of its buckets.
const MAX_RECALL_ROUNDS: u32 = 6;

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
    pub fn run(&self, request: Box<OmRequest>) -> BoxFuture<'_, OmResponse> {
        // Each caller would otherwise compile its own copy of all verbs.
        Box::pin(self.run_in_tenure(request))
    }

    async fn run_in_tenure(&self, request: Box<OmRequest>) -> OmResponse {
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
        let mut response = self.execute_when_unreserved(request).await;
        if let Ok(response) = &mut response {
            encryption::reveal_response(request, response, &self.leader).await?;
        }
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
        if body.records_account() {
            Box::pin(self.record_account(request)).await;
        }
        authorize::authorize(request, access, &self.leader).await?;
        if is_from_hadoop_client(request) {
            Box::pin(checks::check_hadoop_client(body, &self.leader)).await?;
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
        let _turn = match self.await_turn(body, session_of(request)).await {
            ControlFlow::Continue(turn) => turn,
            ControlFlow::Break(refusal) => return Ok(build_response(request, Ok(*refusal))),
        };
        let mut shortened: Box<OmRequest>;
        let (request, body, targets) = if body.trailing_create().is_some() {
            if let Some(response) =
                Box::pin(self.attempt_with_create(request, principal.clone())).await?
            {
                return Ok(response);
            }
            shortened = Box::new(request.clone());
            shortened
                .body
                .iter_mut()
                .for_each(Body::skip_trailing_create);
            let body = client_body(&shortened)?;
            (&*shortened, body, RequestTargets::of(body))
        } else {
            (request, body, targets)
        };
        let guard = self
            .enter(body, targets, session_of(request), principal.is_some())
            .await?;
        // Not in `enter`, which also admits the reads of followers: they lack the reports.
        if (body.content_access()).is_some_and(|it| it.accepts_unsent(guard.session())) {
            guard.accept_unsent();
        }
        let opens = body.opens();
        let open = opens.map(|(session, id)| self.leader.open_files.begin_open(session, id));
        let mut rounds = 0;
        let outcome = loop {
            if let Err(postponed) = self.recall(request, &guard).await {
                break Err(postponed);
            }
            if let Some(outcome) = self
                .attempt(request, body, principal.clone(), &guard)
                .await
                .transpose()
            {
                break outcome;
            }
            rounds += 1;
            if rounds == MAX_RECALL_ROUNDS && !body.lease_effects().queued {
                guard.cover_all(&self.bytes_of(body, &guard));
            }
        };
        if let Some(open) = open.filter(|_| outcome.is_ok()) {
            open.succeed();
        } else if let Some(refused) = opens {
            // An unlink may have kept the file for this request.
            Box::pin(Orphans::new(&self.leader, self).release_unopened(vec![refused])).await?;
        }
        outcome
    }

    /// Returns `None` if the request has met a delegation. It then holds no lock that the recall could need.
    async fn attempt(
        &self,
        request: &OmRequest,
        body: &Body,
        principal: Option<Arc<Principal>>,
        guard: &AccessGuard<'_>,
    ) -> Result<Option<OmResponse>> {
        let kind = ops::kind(body);
        // Before the retry cache is asked: a first copy that finishes later may have returned an older row.
        let call = request.context.as_ref().map_or(0, |it| it.call_id());
        let grantor = Grantor::new(guard, call, self.leader.moment());
        // A repeated call neither recalls nor gets a delegation.
        let mut repeated =
            kind == Kind::Write && !matches!(self.leader.state.cached_reply(request), Ok(None));
        if !repeated && !self.cover_early(request, body, guard).await? {
            return Ok(None);
        }
        if let Some(principal) = &principal
            && !repeated
            && self.needs_early_check(principal, request, body)
        {
            repeated = Box::pin(self.check_early(principal, request, body)).await?;
        }
        if !repeated && self.meets_write_leases(guard) {
            Box::pin(self.recall_tails(body, principal.clone(), guard)).await?;
        }
        if kind == Kind::Write {
            let Some(mut response) =
                Box::pin(self.write(request, principal.as_ref(), guard)).await?
            else {
                return Ok(None);
            };
            if response.status() == Status::QuotaExceeded && !recall::is_job(request) {
                Box::pin(self.note_quota_rivals(guard.buckets())).await?;
            }
            if let Some(reply) = response.body.as_mut().filter(|_| !repeated) {
                self.grant_delegations(body, reply, guard, &grantor).await?;
            }
            if let Some(reply) = &mut response.body {
                for secret in body.secrets(reply) {
                    Box::pin(self.leader.secrets.decrypt(secret)).await?;
                }
            }
            return Ok(Some(response));
        }
        // Each branch is boxed, so that a request pays for moving only the state of its own.
        let reply = Box::pin(self.answer(request, body, principal, guard, &grantor)).await?;
        Ok(reply.map(|reply| build_response(request, Ok(reply))))
    }

    /// Answers a request that changes nothing.
    async fn answer(
        &self,
        request: &OmRequest,
        body: &Body,
        principal: Option<Arc<Principal>>,
        guard: &AccessGuard<'_>,
        grantor: &Grantor<'_>,
    ) -> Result<Option<Reply>> {
        let mut attempts = 1;
        loop {
            let read_stamp = self.leader.grants.read_stamp();
            let reply = match ops::kind(body) {
                Kind::Leader => Some(
                    Box::pin(self.serve(
                        request,
                        body,
                        principal.clone(),
                        guard.session(),
                        grantor,
                    ))
                    .await?,
                ),
                _ => self.read(body, principal.clone(), guard).await?,
            };
            let Some(mut reply) = reply else {
                return Ok(None);
            };
            self.grant_leases(guard, principal.as_ref(), read_stamp, body, &mut reply)
                .await;
            let resolved = body.resolved_inode(&reply);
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

    /// Adds the delegations of files to a reply. The first in a bucket needs a command.
    async fn grant_delegations(
        &self,
        body: &Body,
        reply: &mut Reply,
        guard: &AccessGuard<'_>,
        grantor: &Grantor<'_>,
    ) -> Result<()> {
        body.grant_delegations(reply, grantor);
        if let Some(bucket) = grantor.unrecorded() {
            Box::pin(delegations::record(
                &self.leader,
                self,
                guard.session(),
                bucket,
            ))
            .await?;
            body.grant_delegations(reply, grantor);
        }
        Ok(())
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

    /// Grants the caller's session leases on a reply that was read after `read_stamp`.
    async fn grant_leases(
        &self,
        guard: &AccessGuard<'_>,
        principal: Option<&Arc<Principal>>,
        read_stamp: ReadStamp,
        body: &Body,
        reply: &mut Reply,
    ) {
        let (grants, session) = (&self.leader.grants, guard.session());
        if session == 0 {
            return;
        }
        let Some(leasable) = body.leasable(reply) else {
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
            if body.lease_effects().write_back || grows {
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

    async fn write(
        &self,
        request: &OmRequest,
        principal: Option<&Arc<Principal>>,
        guard: &AccessGuard<'_>,
    ) -> Result<Option<OmResponse>> {
        let session = guard.session();
        if let Some(response) = self.replay(request).await? {
            return Ok(Some(response));
        }
        let mut preparation = Prepare::new(&self.leader, self, request, session);
        let mut request = request.clone();
        self.resolve_names(&mut request).await?;
        if let Some(body) = &mut request.body {
            disk_space::check(self.leader.group.is_out_of_space(), body)?;
            checks::check_size(body)?;
            if let Some(requested) = body.requested_redundancy()
                && let Some(scheme) = requested.scheme()?
            {
                Box::pin(self.leader.blocks.check_datanodes(scheme)).await?;
            }
            body.prepare(&mut preparation).await?;
        }
        encryption::conceal_request(&mut request, &self.leader, self).await?;
        incremental_truncate::run_steps(&request, &self.leader, self).await?;
        let read_stamp = self.leader.grants.read_stamp();
        let applied = self
            .apply_change(&mut request, guard.buckets(), Some(guard))
            .await?;
        let Some(Applied {
            mut response,
            revoked,
        }) = applied
        else {
            return Ok(None);
        };
        self.register_opens(&request, &response);
        drop(preparation);
        if let Some(body) = &request.body {
            if body.lease_effects().write_back {
                self.leader.grants.note_use(session, &inodes_of(body));
            }
            let reply = response.body.as_ref();
            body.after_apply(reply, client_of(&request), &self.leader)
                .await?;
            // A batch names the files that it removes, and must wait for no other mount.
            if !body.lease_effects().queued {
                self.leader.await_creators(&response.invalidations).await;
            }
        }
        self.send_invalidations(&mut response, (session, guard.buckets()), &revoked)
            .await;
        if let (Some(body), Some(reply)) = (&request.body, &mut response.body) {
            self.grant_leases(guard, principal, read_stamp, body, reply)
                .await;
        }
        Ok(Some(response))
    }

    fn register_opens(&self, request: &OmRequest, response: &OmResponse) {
        if let (Some(body), Some(reply)) = (&request.body, &response.body) {
            body.register_opens(reply, &self.leader);
        }
    }

    async fn serve(
        &self,
        request: &OmRequest,
        body: &Body,
        principal: Option<Arc<Principal>>,
        session: u64,
        grantor: &Grantor<'_>,
    ) -> Result<Reply> {
        match body.needs_read_barrier(&self.leader) {
            true => self.leader.tenure.read_barrier().await?,
            false => self.leader.tenure.read_index().await.map(drop)?,
        }
        body.serve(&Serve {
            leader: &self.leader,
            session,
            proposer: self,
            grantor,
            principal,
            is_ordinary: is_ordinary(request),
        })
        .await
    }

    async fn read(
        &self,
        body: &Body,
        principal: Option<Arc<Principal>>,
        guard: &AccessGuard<'_>,
    ) -> Result<Option<Reply>> {
        let leader = &self.leader;
        leader.tenure.read_barrier().await?;
        // A body takes a kilobyte, and each future on the way would hold a copy.
        let mut prepared = Box::new(body.clone());
        prepared.prepare_read(leader, principal.as_deref()).await?;
        if !guard.meets_mounts() {
            return read::read_live(leader, body, prepared, principal)
                .await
                .map(Some);
        }
        let read::Recorded {
            outcome,
            footprint,
            unapplied,
        } = read::read_recorded(
            leader,
            prepared,
            principal.clone(),
            self.bytes_of(body, guard),
            guard.unsent(),
        )
        .await?;
        if !guard.cover(&footprint) || !guard.check_unsent(&unapplied, &footprint) {
            return Ok(None);
        }
        let mut reply = outcome?;
        body.complete(&mut reply, leader, principal.as_deref())
            .await?;
        Ok(Some(reply))
    }
}

/// Returns the ids of the inodes that the request names.
fn inodes_of(body: &Body) -> Vec<u64> {
    let mut ids = Vec::new();
    body.targets(&mut |target| {
        if let Target::Inode(Some(inode)) = target {
            ids.push(inode.object_id);
        }
    });
    ids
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
