//! Handles registrations and heartbeats: applies the reports, requests a coordinator pass if anything changed, and
//! returns the resulting commands.

mod admission;

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::scm::{
    CommandStatus, HeartbeatRequest, HeartbeatResponse, RegisterRequest, RegisterResponse,
};

use self::admission::{AdmissionError, admit};
use crate::block::Allocator;
use crate::cluster::ClusterMap;
use crate::config::settings::{Settings, millis};
use crate::config::storage_dirs::Identity;
use crate::container::id_from_wire;
use crate::container::replicas::Replicas;
use crate::deleted_blocks::Deletions;
use crate::epoch::Epochs;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::identity::Claim;
use crate::node::report_order::ReportOrder;
use crate::node::{CommandKey, Invitations, Nodes, Registration};
use crate::pipeline::reports::{CloseRequest, PipelineReports};
use crate::replication::ReplicaChanges;
use crate::state::machine::Store;
use crate::state::rows::datanode_id;
use crate::work::{Job, TaskEnd, WorkQueue};

/// Heartbeat interval of a datanode whose pipeline is about to open.
const OPENING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// Heartbeat interval of a datanode that has queued commands, or that is new and may soon join a pipeline.
const FAST_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// How long a datanode counts as new after it registers.
const NEW_NODE_PERIOD: Duration = Duration::from_secs(15);
/// So many containers stay in the CPU's cache while several steps read their rows.
const REPORT_PAGE: usize = 512;
/// The longest name of a machine that a datanode accepts.
const MAX_MACHINE_CHARS: usize = 255;

/// Applies the reports of datanodes to the soft state.
pub(crate) struct Heartbeats {
    identity: Arc<Identity>,
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    invitations: Arc<Invitations>,
    replicas: Arc<Replicas>,
    reports: Arc<PipelineReports>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    epochs: Arc<Epochs>,
    changes: Arc<ReplicaChanges>,
    deletions: Arc<Deletions>,
    allocator: Arc<Allocator>,
}

impl Heartbeats {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        invitations: &Arc<Invitations>,
        replicas: &Arc<Replicas>,
        reports: &Arc<PipelineReports>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        epochs: &Arc<Epochs>,
        changes: &Arc<ReplicaChanges>,
        deletions: &Arc<Deletions>,
        allocator: &Arc<Allocator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity: identity.clone(),
            settings: settings.clone(),
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            invitations: invitations.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            epochs: epochs.clone(),
            changes: changes.clone(),
            deletions: deletions.clone(),
            allocator: allocator.clone(),
        })
    }

    /// Handles a registration. A refusal is part of the response, not an error.
    pub(crate) async fn register(
        &self,
        request: RegisterRequest,
    ) -> Result<RegisterResponse, ScmError> {
        let mut refused = admit(&self.identity, self.log.layout(), &request).err();
        let details = request.datanode.clone().unwrap_or_default();
        let id = datanode_id(&details);
        if let (None, Some(id)) = (&refused, id) {
            let node = id.to_string();
            match self.nodes.claim(
                id,
                &request,
                self.settings.heartbeat,
                self.clock.monotonic(),
            ) {
                Claim::Granted => {}
                Claim::Duplicate(address) => {
                    refused = Some(AdmissionError::Duplicate { node, address })
                }
                // The datanode retries after an error.
                Claim::Undecided(address) => {
                    return Err(ScmError::Refused(format!(
                        "datanode {node} has just run at {address}: it may register here once its heartbeats there have ended"
                    )));
                }
            }
        }
        let (accepted, refusal) = match (&refused, id) {
            (None, Some(id)) => {
                self.epochs.hear_witness(
                    id,
                    request.witnessed.as_ref(),
                    &request.containers,
                    true,
                )?;
                self.accept_registration(id, request).await;
                (true, String::new())
            }
            (refused, _) => {
                let refusal = refused
                    .as_ref()
                    .map(ToString::to_string)
                    .unwrap_or_default();
                tracing::warn!(refusal, "registration refused");
                (false, refusal)
            }
        };
        let (secret_keys, _) = match accepted {
            true => self.store.secret_keys(),
            false => Default::default(),
        };
        Ok(RegisterResponse {
            accepted,
            error: refusal,
            cluster_id: self.identity.cluster_id.clone(),
            c_time: self.identity.c_time_wire(),
            scm_id: self.identity.scm_id.to_string(),
            heartbeat_interval_ms: millis(self.settings.heartbeat),
            secret_keys,
        })
    }

    async fn accept_registration(&self, id: DatanodeId, mut request: RegisterRequest) {
        if let Some(details) = &mut request.datanode {
            details.network_location = Some(self.cluster.resolve_rack(id, details).await);
        }
        if self.apply_registration(id, request) {
            self.work_queue.wait_for_pass().await;
        }
    }

    /// Returns false if a newer report from the datanode was already applied.
    fn apply_registration(&self, id: DatanodeId, request: RegisterRequest) -> bool {
        let now = self.clock.monotonic();
        let details = request.datanode.clone().unwrap_or_default();
        let report_sequence = self.nodes.track(id, &details, now);
        let mut report_sequence = report_sequence.lock();
        if report_sequence.register(request.incarnation, request.sequence) != ReportOrder::Next {
            return false;
        }
        tracing::info!(datanode = %id, containers = request.containers.len(), "datanode registered");
        let registration = Registration {
            details,
            // It appears in findings, and each report repeats it.
            machine: request.machine.chars().take(MAX_MACHINE_CHARS).collect(),
            incarnation: request.incarnation,
            layout_version: request.layout_version,
            storage: request.storage,
        };
        self.nodes.register(id, registration, now);
        self.reports.apply_report(id, &request.pipelines, true);
        let changed = self.replicas.apply_report(id, &request.containers, true);
        self.nodes.record_replicas(id);
        self.store.settled().unsettle(changed.iter().copied());
        for page in changed.chunks(REPORT_PAGE) {
            self.changes
                .replicas_changed(self.assigned_containers(id, page.to_vec()));
        }
        self.work_queue.request_replication_sweep();
        self.deletions.schedule_resend(id);
        self.work_queue.wake(Job::BlockDeletion);
        true
    }

    /// Handles a heartbeat and its reports.
    pub(crate) async fn heartbeat(
        &self,
        request: HeartbeatRequest,
    ) -> Result<HeartbeatResponse, ScmError> {
        let reregister = HeartbeatResponse {
            reregister: true,
            ..HeartbeatResponse::default()
        };
        if !request.cluster_id.is_empty() && request.cluster_id != self.identity.cluster_id {
            // The registration will be refused with a message that names both cluster ids.
            return Ok(reregister);
        }
        let now = self.clock.monotonic();
        let parsed = request.datanode_uuid.parse::<DatanodeId>();
        let id = parsed.map_err(|error| ScmError::BadRequest(error.to_string()))?;
        if !self.nodes.view(id).is_some_and(|it| it.registered) {
            if self.invitations.invite(id, now) {
                return Ok(reregister);
            }
            self.nodes.keep_waiting(id, now);
            return Ok(HeartbeatResponse::default());
        }
        self.invitations.end(id);
        self.epochs
            .hear_witness(id, request.witnessed.as_ref(), &request.containers, false)?;
        let returned = self.nodes.heartbeat(id, now);
        let (Some(returned), Some(report_sequence)) = (returned, self.nodes.report_sequence(id))
        else {
            return Ok(reregister);
        };
        let changed = {
            let mut report_sequence = report_sequence.lock();
            match report_sequence.heartbeat(request.incarnation, request.sequence) {
                ReportOrder::Next => {
                    self.nodes
                        .set_report(id, request.report.clone(), self.clock.wall_ms());
                    self.apply_reports(id, &request)
                }
                // The datanode no longer waits for this response, so commands in it would be lost.
                ReportOrder::Late => return Ok(HeartbeatResponse::default()),
                ReportOrder::OtherIncarnation => return Ok(reregister),
            }
        };
        if changed || returned {
            self.work_queue.wait_for_pass().await;
        }
        Ok(self.heartbeat_response(id, request.known_secret_keys_version, now))
    }

    /// Returns whether anything changed.
    fn apply_reports(&self, id: DatanodeId, request: &HeartbeatRequest) -> bool {
        self.nodes.set_disks(id, request.storage.clone());
        let replicas = self
            .replicas
            .apply_report(id, &request.containers, request.full_report);
        self.nodes.record_replicas(id);
        self.store.settled().unsettle(replicas.iter().copied());
        let replicas = self.assigned_containers(id, replicas);
        let mut changed = !replicas.is_empty();
        self.changes.replicas_changed(replicas);
        changed |= self.reports.apply_report(id, &request.pipelines, false);
        for action in &request.pipeline_actions {
            let Ok(pipeline) = action.pipeline_id.parse::<PipelineId>() else {
                tracing::warn!(node = %id, ?action, "ignoring a pipeline action with an invalid id");
                continue;
            };
            let close_request = CloseRequest {
                reason: action.reason.clone(),
                can_wait: action.can_wait,
            };
            changed |= self.reports.request_close(id, pipeline, close_request);
        }
        let to_close = request.close_containers.iter();
        let to_close = to_close.filter_map(|id| id_from_wire(*id)).collect();
        for container in self.assigned_containers(id, to_close) {
            self.work_queue.request_close(container);
            changed = true;
        }
        for status in &request.command_status {
            changed |= self.apply_command_status(id, status);
        }
        changed
    }

    /// Filters out the known containers that were never assigned to the datanode.
    fn assigned_containers(
        &self,
        id: DatanodeId,
        mut containers: Vec<ContainerId>,
    ) -> Vec<ContainerId> {
        let reported = containers.len();
        let model = self.store.model();
        containers.retain(|container| {
            let container = model.container(*container);
            container.is_none_or(|it| it.may_be_on(id) || model.predates_epoch(it.id))
        });
        drop(model);
        let ignored = reported - containers.len();
        if ignored > 0 {
            tracing::warn!(node = %id, ignored, "ignoring reports of containers that were never assigned to this datanode");
        }
        containers
    }

    /// Applies the result of a command. Returns whether the coordinator must run.
    fn apply_command_status(&self, id: DatanodeId, status: &CommandStatus) -> bool {
        if !status.success {
            let (command, reason) = (status.id, &status.message);
            tracing::warn!(node = %id, command, reason, "command failed");
        }
        if !status.deleted_transactions.is_empty() {
            let done = status.deleted_transactions.iter();
            let done = done.filter_map(|tx| u64::try_from(*tx).ok());
            self.deletions.acknowledge(id, done);
            self.work_queue.wake(Job::BlockDeletion);
        }
        self.deletions.defer(id, &status.deferred_transactions);
        match self.nodes.command_key(id, status.id) {
            Some(CommandKey::ClosePipeline(pipeline)) if status.success => {
                self.reports.left(pipeline, id);
                true
            }
            Some(CommandKey::CreateUnit(container)) if !status.success => {
                self.allocator.unit_creation_failed(container, id);
                true
            }
            Some(key @ CommandKey::ClosePipeline(_)) => {
                // A member that has just started refuses until it has replayed its log.
                self.nodes
                    .allow_repeat(id, key, self.clock.monotonic() + self.settings.heartbeat);
                false
            }
            Some(
                key @ (CommandKey::Replicate(container, _)
                | CommandKey::Reconcile(container)
                | CommandKey::Reconstruct(container)
                | CommandKey::DeleteContainer(container)),
            ) => {
                self.work_queue.checks().end(TaskEnd {
                    container,
                    node: id,
                    key,
                    success: status.success,
                });
                self.work_queue.wake(Job::Replication);
                false
            }
            _ => false,
        }
    }

    fn heartbeat_response(
        &self,
        id: DatanodeId,
        known_keys: u64,
        arrived: Duration,
    ) -> HeartbeatResponse {
        let now = self.clock.monotonic();
        let version = self.store.model().keys_version();
        let (keys, version) = match version == known_keys {
            true => (Vec::new(), version),
            false => self.store.secret_keys(),
        };
        // Only the leader sends commands. Anything still queued on a follower dates from a term in which it was the
        // leader.
        let position = self.epochs.position();
        let term = position.as_ref().map(|it| it.term);
        let mut commands = match term {
            Some(_) => self.nodes.take_commands(id, now),
            None => Vec::new(),
        };
        self.deletions.withhold_deletions(&mut commands);
        let balancer_paused = self.store.model().services().is_balancer_paused();
        HeartbeatResponse {
            position,
            balancer_paused,
            reregister: false,
            term: term.unwrap_or(0),
            next_heartbeat_ms: self.next_heartbeat(id, now),
            handling_us: u64::try_from(now.saturating_sub(arrived).as_micros()).unwrap_or(u64::MAX),
            commands,
            secret_keys: keys,
            secret_keys_version: version,
        }
    }

    /// Returns the delay until the datanode's next heartbeat in ms, or 0 for the configured interval.
    fn next_heartbeat(&self, id: DatanodeId, now: Duration) -> u64 {
        let opening = self.store.model().is_opening(id);
        let is_new = self
            .nodes
            .age(id, now)
            .is_some_and(|age| age < NEW_NODE_PERIOD);
        let next = match (opening, is_new || self.nodes.queued(id) > 0) {
            (true, _) => OPENING_HEARTBEAT_INTERVAL,
            (false, true) => FAST_HEARTBEAT_INTERVAL,
            (false, false) => return 0,
        };
        match next < self.settings.heartbeat {
            true => millis(next),
            false => 0,
        }
    }
}
