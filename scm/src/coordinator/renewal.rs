//! Renews pipelines: a successor with the same members and an empty log takes over (docs/design/raft.md).
//!
//! Unlike a replacement, a renewal needs only a quorum of the members.

use std::collections::HashSet;
use std::time::Duration;

use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;

use super::Coordinator;
use crate::error::ScmError;
use crate::node::is_maintenance;
use crate::pipeline::transition::{CREATION_TIMEOUT_MS, MemberStatus};
use crate::pipeline::{Pipeline, PipelineState};
use crate::state::ops::{AddPipeline, ClosePipeline, Command};
use crate::state::rows::uuid_bytes;

impl Coordinator {
    /// Returns the number of changes.
    pub(super) async fn renew_pipelines(&self, now: Duration) -> Result<usize, ScmError> {
        let (closes, successors) = self.renewals(now);
        Ok(self.propose_all(closes).await? + self.propose_all(successors).await?)
    }

    fn renewals(&self, now: Duration) -> (Vec<Command>, Vec<Command>) {
        let writable: HashSet<_> = self.cluster.writable_nodes().into_iter().collect();
        let (pipelines, at_ms) = (self.pipelines(), self.clock.wall_ms());
        let (mut closes, mut successors) = (Vec::new(), Vec::new());
        for pipeline in &pipelines {
            let Some(reason) = self.renewal_reason(pipeline, &writable, now) else {
                continue;
            };
            let has_successor = |state: PipelineState| {
                pipelines.iter().any(|other| {
                    other.state == state
                        && other.policy() == pipeline.policy()
                        && other.members.iter().all(|id| pipeline.members.contains(id))
                        && self.renewal_reason(other, &writable, now).is_none()
                })
            };
            let is_succeeded = has_successor(PipelineState::PipelineOpen);
            // A datanode has one single-node pipeline of a class at a time. It opens the next one within the same heartbeat.
            if is_succeeded || pipeline.replication == Redundancy::ONE {
                tracing::info!(pipeline = %pipeline.id, reason, "closing pipeline");
                closes.push(Command::ClosePipeline(ClosePipeline {
                    id: uuid_bytes(pipeline.id),
                    at_ms,
                }));
            }
            if !is_succeeded && !has_successor(PipelineState::PipelineAllocated) {
                let mut leaders = pipeline.suggested_leader.iter().chain(&pipeline.members);
                let leader =
                    leaders.find(|id| writable.contains(*id) && !self.cluster.is_silent(**id));
                successors.push(Command::AddPipeline(AddPipeline {
                    id: uuid_bytes(crate::pipeline::id::generate(&*self.rng, pipeline.policy())),
                    factor: pipeline.replication.factor() as i32,
                    members: pipeline.members.iter().map(|id| uuid_bytes(*id)).collect(),
                    suggested_leader: leader.map(|id| uuid_bytes(*id)).unwrap_or_default(),
                    at_ms,
                    ..AddPipeline::default()
                }));
            }
        }
        (closes, successors)
    }

    /// Returns why a pipeline needs a successor, if one could open.
    fn renewal_reason(
        &self,
        pipeline: &Pipeline,
        writable: &HashSet<DatanodeId>,
        now: Duration,
    ) -> Option<&'static str> {
        let present = || {
            pipeline
                .members
                .iter()
                .copied()
                .filter(|id| writable.contains(id))
        };
        let replication = pipeline.replication;
        let is_replaceable = writable.len() >= replication.nodes();
        let required = if is_replaceable {
            replication.nodes()
        } else {
            replication.quorum()
        };
        if !pipeline.is_open() || present().count() < required {
            return None;
        }
        let is_old = self.clock.wall_ms().abs_diff(pipeline.changed_ms) >= CREATION_TIMEOUT_MS;
        let is_shut_out = |id: DatanodeId| {
            self.member_status(pipeline, id, now) == MemberStatus::Missing
                && (is_old || !self.may_join(pipeline, id, now))
        };
        let mut reports = present().filter_map(|id| self.reports.report(pipeline.id, id));
        let reason = if !is_replaceable && present().any(is_shut_out) {
            "its quorum needs a member that cannot join it"
        } else if reports.any(|report| report.log_full) {
            "its log is full"
        } else {
            return None;
        };
        (!self.has_leaving_member(pipeline)).then_some(reason)
    }

    /// Whether a member is being decommissioned, which would close a successor at once.
    fn has_leaving_member(&self, pipeline: &Pipeline) -> bool {
        let model = self.store.model();
        let mut members = pipeline.members.iter().filter_map(|id| model.datanode(*id));
        members.any(|member| member.absence.is_some() && !is_maintenance(member.state()))
    }
}
