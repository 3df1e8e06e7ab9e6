//! Executes pipeline decisions: creates, opens, closes and removes pipelines, and queues commands for their members.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_model::Redundancy;
use ozone_placement::Map;
use ozone_proto::scm::{self as wire, command::Body};

use super::Coordinator;
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;
use crate::error::ScmError;
use crate::node::{CommandKey, Health, NodeCommand, is_maintenance};
use crate::pipeline::Pipeline;
use crate::pipeline::create::{Candidates, replacement};
use crate::pipeline::reports::{CloseRequest, MemberReport};
use crate::pipeline::transition::{Decision, MemberStatus, PipelineView, decide};
use crate::state::ops::{ClosePipeline, Command, OpenPipeline, RemovePipeline};
use crate::state::rows::uuid_bytes;

/// For this long after registration, an unreported single-node pipeline does not count as missing: its log has no
/// other copy, and the operator may be repairing it.
const REGISTRATION_GRACE: Duration = Duration::from_secs(60);
/// Minimum interval between repeats of a command.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);
/// How long the members of a closed pipeline keep it, so that its containers can close through its log.
const CLEAN_CLOSE_WAIT_MS: u64 = 5_000;

impl Coordinator {
    /// Returns whether any pipeline changed.
    pub(super) async fn reconcile_pipelines(
        &self,
        map: &Arc<Map>,
        candidates: &[Candidates],
        now: Duration,
    ) -> Result<bool, ScmError> {
        let mut changed = self.renew_pipelines(now).await?;
        let transitions = self.pipeline_transitions(candidates, now);
        changed += self.propose_all(transitions).await?;
        for candidates in candidates {
            changed += self.propose_all(self.make_room(candidates)).await?;
            let planned = self
                .planner
                .plan_pipelines(candidates, self.settings.pipelines);
            let planned = planned.into_iter().map(Command::AddPipeline).collect();
            changed += self.propose_all(planned).await?;
        }
        changed += self.propose_all(self.striped_transitions(map, now)).await?;
        Ok(changed > 0)
    }

    /// Replaces a pipeline if that is the only way to give a datanode its share.
    fn make_room(&self, candidates: &Candidates) -> Vec<Command> {
        let alive = self.planner.alive_pipelines();
        let Some((id, successors)) =
            replacement(candidates, &alive, self.settings.pipelines, &*self.rng)
        else {
            return Vec::new();
        };
        tracing::info!(pipeline = %id, reason = "a datanode has too few pipelines", "closing pipeline");
        let close = Command::ClosePipeline(ClosePipeline {
            id: uuid_bytes(id),
            at_ms: self.clock.wall_ms(),
        });
        let added = successors
            .iter()
            .map(|it| Command::AddPipeline(self.planner.add_pipeline(it)));
        added.chain([close]).collect()
    }

    pub(super) fn member_status(
        &self,
        pipeline: &Pipeline,
        member: DatanodeId,
        now: Duration,
    ) -> MemberStatus {
        let view = self.nodes.view(member);
        if view.as_ref().is_none_or(|view| view.health == Health::Dead) {
            return MemberStatus::Lost;
        }
        let is_settled = match pipeline.replication {
            Redundancy::ONE => self.reports.has_left(pipeline.id, member),
            Redundancy::THREE | Redundancy::ErasureCoded(_) => self.reports.is_settled(member),
        };
        if let Some(report) = self.reports.report(pipeline.id, member) {
            return MemberStatus::Serving {
                leader: report.leader.is_some(),
            };
        }
        match self.nodes.age(member, now) {
            Some(age) if is_settled || age >= REGISTRATION_GRACE => MemberStatus::Missing,
            _ => MemberStatus::Unreported,
        }
    }

    pub(super) fn member_statuses(&self, pipeline: &Pipeline, now: Duration) -> Vec<MemberStatus> {
        let members = pipeline.members.iter();
        members
            .map(|member| self.member_status(pipeline, *member, now))
            .collect()
    }

    pub(super) fn pipelines(&self) -> Vec<Arc<Pipeline>> {
        self.store.model().raft_pipelines().cloned().collect()
    }

    fn pipeline_transitions(&self, candidates: &[Candidates], now: Duration) -> Vec<Command> {
        let (at_ms, busy) = (self.clock.wall_ms(), self.busy_pipelines());
        let usable = self.cluster.writable_nodes().len();
        let mut commands = Vec::new();
        for pipeline in self.pipelines() {
            // The first pipeline of a class can be newer than the candidates.
            let Some(candidates) = candidates.iter().find(|it| it.class() == pipeline.class())
            else {
                continue;
            };
            let close_request = self.reports.close_request(&pipeline);
            let close_request = close_request.or_else(|| self.absent_member(&pipeline));
            let close_request =
                close_request.or_else(|| self.unfit_member(&pipeline, candidates, now));
            let close_request =
                close_request.or_else(|| self.crowded_domain(&pipeline, candidates));
            let decision = decide(&PipelineView {
                pipeline: &pipeline,
                members: &self.member_statuses(&pipeline, now),
                close_request: close_request.as_ref(),
                replaceable: usable >= pipeline.replication.nodes(),
                busy: busy.contains(&pipeline.id),
                now_ms: at_ms,
            });
            let id = uuid_bytes(pipeline.id);
            match decision {
                Decision::Keep => {}
                Decision::Open => {
                    tracing::info!(pipeline = %pipeline.id, kind = %pipeline.replication, "opening pipeline");
                    commands.push(Command::OpenPipeline(OpenPipeline { id }));
                }
                Decision::Close(reason) => {
                    tracing::info!(pipeline = %pipeline.id, reason, "closing pipeline");
                    commands.push(Command::ClosePipeline(ClosePipeline { id, at_ms }));
                }
                Decision::Remove => {
                    self.reports.remove(pipeline.id);
                    commands.push(Command::RemovePipeline(RemovePipeline { id }));
                }
            }
        }
        commands
    }

    /// Requests the replacement of a pipeline with a member that is out of service.
    fn absent_member(&self, pipeline: &Pipeline) -> Option<CloseRequest> {
        let model = self.store.model();
        let mut members = pipeline.members.iter().filter_map(|id| model.datanode(*id));
        let absent = members.find(|member| member.absence.is_some())?;
        Some(CloseRequest {
            reason: format!("{} is {}", absent.id, absent.state().as_str_name()),
            // A decommission does not wait for the replacement of an unused pipeline.
            can_wait: is_maintenance(absent.state())
                || model.open_containers(pipeline.id).next().is_some(),
        })
    }

    /// Returns the pipelines that have closing or quasi-closed containers.
    fn busy_pipelines(&self) -> HashSet<PipelineId> {
        let model = self.store.model();
        let in_transition = model.in_transition().filter_map(|id| model.container(id));
        let closing = in_transition.filter(|container| container.state != LifeCycleState::Deleting);
        closing.map(|container| container.pipeline).collect()
    }

    /// Returns the pipelines with a container that waits for replicas to close.
    fn pipelines_with_unclosed_replicas(&self) -> HashSet<PipelineId> {
        let model = self.store.model();
        let in_transition = model.in_transition().filter_map(|id| model.container(id));
        let waiting =
            in_transition.filter(|it| self.replicas.of(it).iter().any(Replica::is_unclosed));
        waiting.map(|container| container.pipeline).collect()
    }

    /// Commands datanodes to create missing pipelines and to leave closed or unknown ones.
    pub(super) fn queue_pipeline_commands(&self, now: Duration) {
        let pipelines = self.pipelines();
        let closing = self.pipelines_with_unclosed_replicas();
        for pipeline in &pipelines {
            let age_ms = self.clock.wall_ms().abs_diff(pipeline.changed_ms);
            let is_needed = closing.contains(&pipeline.id) && age_ms < CLEAN_CLOSE_WAIT_MS;
            for member in &pipeline.members {
                let report = self.reports.report(pipeline.id, *member);
                match (pipeline.is_alive(), report) {
                    (true, None) => self.queue_create(pipeline, *member, now),
                    (true, Some(report)) => {
                        self.queue_address_update(pipeline, *member, &report, now)
                    }
                    (false, Some(_)) if !is_needed => self.queue_close(pipeline.id, *member, now),
                    (false, _) => {}
                }
            }
        }
        for (id, reporter) in self.reports.non_member_reports(&pipelines) {
            self.queue_close(id, reporter, now);
        }
    }

    /// Sends the current member addresses to a member that reports outdated ones.
    fn queue_address_update(
        &self,
        pipeline: &Pipeline,
        member: DatanodeId,
        report: &MemberReport,
        now: Duration,
    ) {
        let info = self.cluster.pipeline_to_wire(pipeline);
        let addresses = info.member_addresses();
        if report.addresses == addresses {
            return;
        }
        let command = NodeCommand {
            key: CommandKey::PipelineMoved(pipeline.id, fingerprint(&addresses)),
            body: Body::CreatePipeline(wire::CreatePipeline {
                pipeline: Some(info),
            }),
            resend_interval: RESEND_INTERVAL,
        };
        self.nodes.queue_command(member, command, now);
    }

    fn queue_create(&self, pipeline: &Pipeline, member: DatanodeId, now: Duration) {
        let young = self.clock.wall_ms().abs_diff(pipeline.changed_ms)
            < crate::pipeline::transition::CREATION_TIMEOUT_MS;
        if !young || !self.may_join(pipeline, member, now) {
            return;
        }
        let create = wire::CreatePipeline {
            pipeline: Some(self.cluster.pipeline_to_wire(pipeline)),
        };
        let command = NodeCommand {
            key: CommandKey::CreatePipeline(pipeline.id),
            body: Body::CreatePipeline(create),
            resend_interval: RESEND_INTERVAL,
        };
        self.nodes.queue_command(member, command, now);
    }

    fn queue_close(&self, id: PipelineId, member: DatanodeId, now: Duration) {
        let command = NodeCommand {
            key: CommandKey::ClosePipeline(id),
            body: Body::ClosePipeline(wire::ClosePipeline {
                pipeline_id: id.to_string(),
            }),
            resend_interval: RESEND_INTERVAL,
        };
        self.nodes.queue_command(member, command, now);
    }
}

/// Hashes an address list. The value is stable only within this process.
fn fingerprint(addresses: &[String]) -> u64 {
    let mut hasher = DefaultHasher::new();
    addresses.hash(&mut hasher);
    hasher.finish()
}
