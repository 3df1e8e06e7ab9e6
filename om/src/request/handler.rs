//! The one entry into the OM for the requests of all transports.

use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_proto::epoch::Position;
use ozone_proto::om::{OmRequest, OmResponse, Status};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::Charge;
use ozone_security::identity::Role;
use ozone_telemetry::audit::AuditLog;
use tokio::task::JoinError;

use crate::ops;
use crate::ops::credentials::delegation_tokens;
use crate::replica::Replica;
use crate::replica::admission::{Pools, Ticket};
use crate::request::activity::Activity;
use crate::request::audit::Entry;
use crate::request::authorize::check_enabled;
use crate::request::callers::{Recorded, authenticate};
use crate::request::cost;
use crate::request::follower::Follower;
use crate::request::peer::Peer;
use crate::request::runner::{Runner, observed};
use crate::request::serving::Serving;
use crate::state::message::build_response;

/// Authenticates, audits and admits requests, and passes them to the leader's runner or to the follower.
pub(crate) struct Handler {
    replica: Arc<Replica>,
    serving: Serving,
    activity: Arc<Activity>,
    follower: Follower,
    pub(crate) pools: Arc<Pools>,
    audit: Option<AuditLog>,
}

impl Handler {
    /// `channels` connect a follower to the leader.
    pub(crate) fn new(
        replica: &Arc<Replica>,
        serving: &Serving,
        activity: &Arc<Activity>,
        channels: Arc<Channels>,
        audit: Option<AuditLog>,
    ) -> Self {
        Self {
            follower: Follower::start(replica.clone(), Arc::new(channels.to(Role::Om))),
            pools: Pools::new(tokio::runtime::Handle::current().metrics().num_workers()),
            replica: replica.clone(),
            serving: serving.clone(),
            activity: activity.clone(),
            audit,
        }
    }

    /// Returns the runner of the current tenure, or the refusal that sends a client to the leader.
    pub(crate) async fn runner(&self) -> crate::error::Result<Arc<Runner>> {
        let runner = self.serving.runner_soon(&self.replica).await;
        runner.ok_or_else(|| self.replica.not_leader())
    }

    /// Executes a request. Refusals and faults are part of the response. Fails only if the request's task panics or
    /// the runtime stops.
    pub(crate) fn handle(
        &self,
        peer: Peer,
        request: Box<OmRequest>,
        charge: Option<Arc<Charge>>,
    ) -> BoxFuture<'_, Result<OmResponse, JoinError>> {
        Box::pin(async move {
            let mut response = self.dispatch(&peer, request, charge).await?;
            // The client repeats the call at the next leader, whose retry cache has any effect of this attempt.
            if matches!(response.status(), Status::InternalError | Status::NoSpace)
                && Box::pin(self.replica.group.should_fail_over()).await
            {
                response.set_status(Status::RatisError);
            }
            Ok(response)
        })
    }

    async fn dispatch(
        &self,
        peer: &Peer,
        mut request: Box<OmRequest>,
        charge: Option<Arc<Charge>>,
    ) -> Result<OmResponse, JoinError> {
        let seen = request.seen.take();
        let mut entry = self
            .audit
            .as_ref()
            .map(|log| Entry::new(log, &request, peer))
            .unwrap_or_default();
        // A tenure begins with all earlier commands applied, so the identities are current from here on.
        let runner = self.serving.runner_soon(&self.replica).await;
        let identities = match self.identify(peer, &mut request, runner.as_deref()).await {
            Ok(identities) => identities,
            Err(error) => return Ok(entry.finish(build_response(&request, Err(error)))),
        };
        self.activity.attribute(&request, peer);
        let ticket = match self.admit(&request).await {
            Ok(ticket) => ticket.keeping(charge),
            Err(busy) => return Ok(entry.finish(build_response(&request, Err(busy)))),
        };
        entry.read_paths(&self.replica).await;
        if let Some(decided) = &mut request.leader_context {
            // The check of a read needs it too.
            decided.time_ns = Some(self.replica.clock.wall_ns());
        }
        if let Peer::Hadoop {
            real_user: Some(proxy),
            ..
        } = peer
            && runner.is_some()
            && let Err(error) = Box::pin(check_enabled(proxy, &self.replica)).await
        {
            return Ok(entry.finish(build_response(&request, Err(error))));
        }
        if let Some(holder) = peer.token() {
            let admitted = match &runner {
                Some(runner) => {
                    Box::pin(delegation_tokens::admit(&runner.leader, holder, &request)).await
                }
                None => Err(self.replica.not_leader()),
            };
            if let Err(error) = admitted {
                return Ok(entry.finish(build_response(&request, Err(error))));
            }
        }
        let Some(runner) = runner else {
            let response = Box::pin(observed(
                &self.replica,
                &self.activity,
                &request,
                self.follower.execute(&request, identities),
            ));
            let response = ticket.scope(response).await;
            // The read has waited for the leader's position. Only the leader may call a client diverged.
            return Ok(entry.finish(
                match self.replica.has_passed(seen.unwrap_or_default()).await {
                    Ok(true) => self.with_position(response, seen),
                    _ if matches!(response.status(), Status::RatisError | Status::Timeout) => {
                        response
                    }
                    _ => build_response(&request, Err(self.replica.not_leader())),
                },
            ));
        };
        if let Some(seen) = seen {
            match runner.leader.descends_from(seen).await {
                Ok(true) => {}
                Ok(false) => {
                    return Ok(entry.finish(Box::pin(runner.refuse_diverged(&request, seen)).await));
                }
                Err(error) => return Ok(entry.finish(build_response(&request, Err(error)))),
            }
        }
        let response = run_until_interrupted(&runner, request, entry, ticket).await?;
        Ok(self.with_position(response, seen))
    }

    /// Authenticates a request. On a follower, returns the last change of the identities that the result rests on.
    async fn identify(
        &self,
        peer: &Peer,
        request: &mut OmRequest,
        runner: Option<&Runner>,
    ) -> crate::error::Result<u64> {
        let directory = Recorded(&self.replica, runner);
        let Some(runner) = runner else {
            // The rows of a follower may be old, so only the leader refuses.
            let checked = async {
                let changed = self.follower.last_change().await?;
                authenticate(peer, &directory, request)
                    .await
                    .map(|()| changed)
            };
            return Box::pin(checked)
                .await
                .map_err(|_| self.replica.not_leader());
        };
        let checked = async {
            ops::identity::settle_acl_switch(&runner.leader, runner).await;
            authenticate(peer, &directory, request).await
        };
        tokio::select! {
            biased;
            checked = checked => checked.map(|()| 0),
            () = runner.leader.tenure.interrupted() => Err(self.replica.not_leader()),
        }
    }

    /// Charges an authenticated request to its user.
    async fn admit(&self, request: &OmRequest) -> crate::error::Result<Ticket> {
        let Some(cost) = cost::of(request) else {
            return Ok(Ticket::default());
        };
        let user = request.user_info.as_ref().map_or("", |it| it.user_name());
        Ok(self.pools.admit(user, cost).await?)
    }

    /// Adds this member's position, if the client tracks positions.
    fn with_position(&self, mut response: OmResponse, seen: Option<Position>) -> OmResponse {
        response.position = seen.map(|_| self.replica.state.position());
        response
    }
}

/// Sends the client to another OM when the tenure is suspended. A write goes on, as after a disconnect: if the quorum
/// returns, it may commit, and must then update the leader's state.
async fn run_until_interrupted(
    runner: &Arc<Runner>,
    request: Box<OmRequest>,
    entry: Entry,
    ticket: Ticket,
) -> Result<OmResponse, JoinError> {
    let (cmd_type, trace_id) = (request.cmd_type, request.trace_id.clone());
    let run = async {
        if request
            .body
            .as_ref()
            .is_some_and(|body| ops::verb(body).is_cancellable)
        {
            return Ok(entry.finish(ticket.scope(runner.run(request)).await));
        }
        // Use a separate task, so that a disconnecting client cannot cancel a write halfway.
        let runner = runner.clone();
        tokio::spawn(ticket.scope(async move { entry.finish(runner.run(request).await) })).await
    };
    tokio::select! {
        biased;
        response = run => return response,
        () = runner.leader.tenure.interrupted() => {}
    }
    let header = OmRequest {
        cmd_type,
        trace_id,
        ..OmRequest::default()
    };
    let unknown = ozone_raft::RaftError::LeaderChanged { leader: None };
    Ok(build_response(&header, Err(unknown.into())))
}
