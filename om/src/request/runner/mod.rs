//! The sequence that all requests follow on the leader (docs/design/metadata.md).
//!
//! The [handler](crate::request::handler) has authenticated the request. The runner plans it once. [`Runner::execute`]
//! then admits and authorizes it, and recalls the delegations in its way. [`Runner::attempt`] reads, or prepares,
//! proposes and finishes. The other modules here each hold one of these steps.
//!
//! For example, mount A unlinks `d/f` while mount B buffers changes in `d`. The runner recalls B's delegation of `d`,
//! and B sends its batch. `prepare` notes the sessions that have `f` open. The runner revokes the leases on the name,
//! proposes the command, and replies once the other mounts have dropped their cached copies.

mod batch;
mod cover;
mod epoch;
mod grants;
mod observe;
mod propose;
mod read;
mod read_index;
mod recall;
mod repeat;
mod reservations;
mod revoke;
mod rights;
mod sessions;
mod tails;
mod write;

use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_raft::RaftError;

pub(crate) use self::observe::observed;
use self::repeat::Repeats;
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::leader::grants::{AccessGuard, Grantor};
use crate::ops;
use crate::ops::operation::Kind;
use crate::ops::session::orphans::Orphans;
use crate::request::activity::Activity;
use crate::request::call::Call;
use crate::request::read::snapshot_of;
use crate::request::targets::RequestTargets;
use crate::request::{checks, encryption, xattrs};
use crate::state::message::{build_response, client_of};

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
            let execute = std::pin::pin!(self.respond(&request));
            tokio::select! {
                biased;
                () = self.leader.tenure.ended() => Err(RaftError::LeaderChanged { leader: None }.into()),
                response = execute => response,
            }
        };
        // By reference: the future takes kilobytes, and each future that it is moved into would hold a copy.
        observed(&self.leader, &self.activity, &request, std::pin::pin!(work)).await
    }

    /// Plans the request, and executes it until its outcome is final.
    async fn respond(&self, request: &OmRequest) -> Result<OmResponse> {
        let mut response = async {
            let call = Call::plan(request)?;
            let mut repeats = Repeats::default();
            loop {
                let mut response = self.execute(&call).await?;
                let Some(pause) = self
                    .pause_before_repeat(&call, &mut response, &mut repeats)
                    .await?
                else {
                    xattrs::redact(&call, &mut response, &self.leader).await?;
                    return Ok::<_, OmError>(response);
                };
                drop(response);
                self.leader.clock.sleep(pause).await;
            }
        }
        .await;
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

    /// Admits and authorizes the request. Then recalls delegations and attempts the request, until it meets no more.
    async fn execute(&self, call: &Call<'_>) -> Result<OmResponse> {
        let targets = RequestTargets::of(call.body);
        self.admit(call, &targets).await?;
        self.authorize(call, &targets).await?;
        if call.verb.kind == Kind::Read
            && let Some(snapshot) = snapshot_of(call.body, &targets)
        {
            let reply = Box::pin(self.answer_from_snapshot(call, snapshot)).await?;
            return Ok(build_response(call.request, Ok(reply)));
        }
        let _turn = match self.await_turn(call).await {
            ControlFlow::Continue(turn) => turn,
            ControlFlow::Break(refusal) => return Ok(build_response(call.request, Ok(*refusal))),
        };
        let (shortened, replanned);
        let (call, targets) = if batch::trailing_create(call.body).is_some() {
            if let Some(response) = Box::pin(self.attempt_with_create(call, targets)).await? {
                return Ok(response);
            }
            shortened = batch::without_trailing_create(call.request);
            replanned = Box::new(Call::plan(&shortened)?);
            (&*replanned, RequestTargets::of(replanned.body))
        } else {
            (call, targets)
        };
        let guard = self.enter(call, targets).await?;
        // Not in `enter`, which also admits the reads of followers: they lack the reports.
        if (call.plan.content.as_ref()).is_some_and(|it| it.accepts_unsent(call.session)) {
            guard.accept_unsent();
        }
        let opens = call.plan.opens.map(|it| (it.session, it.inode));
        let open = opens.map(|(session, id)| self.leader.open_files.begin_open(session, id));
        let mut rounds = 0;
        let outcome = loop {
            if let Err(postponed) = self.recall(call.request, &guard).await {
                break Err(postponed);
            }
            if let Some(outcome) = self.attempt(call, &guard).await.transpose() {
                break outcome;
            }
            rounds += 1;
            if rounds == MAX_RECALL_ROUNDS && !call.plan.effects.queued {
                guard.cover_all(&self.bytes_of(call, &guard));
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

    /// Reads, or prepares, proposes and finishes a write. Returns `None` if the request has met a delegation. It then
    /// holds no lock that the recall could need.
    async fn attempt(
        &self,
        call: &Call<'_>,
        guard: &AccessGuard<'_>,
    ) -> Result<Option<OmResponse>> {
        let (request, is_write) = (call.request, call.verb.kind == Kind::Write);
        // Before the retry cache is asked: a first copy that finishes later may have returned an older row.
        let id = request.context.as_ref().map_or(0, |it| it.call_id());
        let grantor = Grantor::new(guard, id, self.leader.moment());
        // A repeated call neither recalls nor gets a delegation.
        let mut repeated = is_write && !matches!(self.leader.state.cached_reply(request), Ok(None));
        if !repeated && !self.cover_early(call, guard).await? {
            return Ok(None);
        }
        if !repeated && rights::needs_early_check(call) {
            repeated = Box::pin(self.check_early(call, guard.buckets())).await?;
        }
        if !repeated && self.meets_write_leases(guard) {
            Box::pin(self.recall_tails(call, guard)).await?;
        }
        // Each branch is boxed, so that a request pays for moving only the state of its own.
        if !is_write {
            let reply = Box::pin(self.answer(call, guard, &grantor)).await?;
            return Ok(reply.map(|reply| build_response(request, Ok(reply))));
        }
        let written = Box::pin(async {
            if let Some(response) = self.replay(request).await? {
                return Ok(Some(response));
            }
            let (mut command, mut preparation) = (request.clone(), self.preparation(call));
            let plan = self.prepare(call, &mut command, &mut preparation).await?;
            let read_stamp = self.leader.grants.read_stamp();
            let proposed = self.propose_change(&mut command, &plan, guard.buckets(), Some(guard));
            let Some(applied) = proposed.await? else {
                return Ok(None);
            };
            drop(preparation);
            let finished = self.finish(call, (&command, &plan), applied, guard, read_stamp);
            finished.await.map(Some)
        });
        let Some(mut response) = written.await? else {
            return Ok(None);
        };
        let grantor = (!repeated).then_some(&grantor);
        self.complete_write(call, &mut response, guard, grantor)
            .await?;
        Ok(Some(response))
    }

    /// Checks the sessions and the versions that the request names, and records its caller.
    async fn admit(&self, call: &Call<'_>, targets: &RequestTargets) -> Result<()> {
        self.check_sessions(call, targets)?;
        checks::check_targets(targets, &self.leader)?;
        if call.verb.is_heartbeat {
            let open_files = &self.leader.open_files;
            open_files.set_protocol(call.session, &targets.sessions, call.request.version());
        }
        if call.verb.records_account {
            Box::pin(self.record_account(call.request)).await;
        }
        Ok(())
    }

    /// Refuses to act for a session that another client has opened.
    fn check_sessions(&self, call: &Call<'_>, targets: &RequestTargets) -> Result<()> {
        let client = client_of(call.request);
        let own_session = std::iter::once(call.session);
        for session in own_session.chain(targets.sessions.iter().copied()) {
            if session != 0 && self.leader.open_files.is_foreign(session, client) {
                let message = format!("session {session} belongs to another client");
                return Err(OmError::refused(Status::PermissionDenied, message));
            }
        }
        Ok(())
    }
}
