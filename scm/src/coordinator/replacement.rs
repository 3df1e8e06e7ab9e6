//! The reasons to replace a pipeline that still has its quorum.

use std::time::Duration;

use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;

use super::Coordinator;
use crate::node::Health;
use crate::pipeline::create::Candidates;
use crate::pipeline::reports::CloseRequest;
use crate::pipeline::transition::MemberStatus;
use crate::pipeline::{Pipeline, PipelineState};

impl Coordinator {
    /// Requests the replacement of a pipeline with a member that stores no new data.
    pub(super) fn unfit_member(
        &self,
        pipeline: &Pipeline,
        candidates: &Candidates,
        now: Duration,
    ) -> Option<CloseRequest> {
        if pipeline.replication == Redundancy::ONE || !pipeline.is_alive() {
            return None;
        }
        let nodes = &self.nodes;
        pipeline.members.iter().find_map(|&member| {
            let is_missing = self.member_status(pipeline, member, now) == MemberStatus::Missing;
            let fault = if is_missing && !self.may_join(pipeline, member, now) {
                "has lost the pipeline"
            } else if !candidates.has_fit_pipeline() {
                return None;
            } else if candidates.is_full(member) {
                "is full"
            } else if self.lag.lags(member) {
                "lags"
            } else if nodes.view(member)?.health == Health::Stale {
                "is stale"
            } else {
                return None;
            };
            Some(CloseRequest {
                reason: format!("{member} {fault}"),
                can_wait: true,
            })
        })
    }

    /// Requests the replacement of a pipeline with too many members in one domain. A young one may avoid datanodes whose
    /// failure only a client has seen so far.
    pub(super) fn crowded_domain(
        &self,
        pipeline: &Pipeline,
        candidates: &Candidates,
    ) -> Option<CloseRequest> {
        let age = Duration::from_millis(self.clock.wall_ms().abs_diff(pipeline.changed_ms));
        (pipeline.is_open()
            && age > self.cluster.silence_limit()
            && candidates.can_improve(pipeline))
        .then(|| CloseRequest {
            reason: "too many members share a zone, a rack or a machine".to_owned(),
            can_wait: true,
        })
    }

    /// Whether a member may still create the pipeline. After a restart it may have lost a log, with votes and entries
    /// that the others rely on.
    pub(super) fn may_join(&self, pipeline: &Pipeline, member: DatanodeId, now: Duration) -> bool {
        let pipeline_age =
            Duration::from_millis(self.clock.wall_ms().abs_diff(pipeline.changed_ms));
        self.nodes.age(member, now).is_some_and(|age| {
            pipeline.state == PipelineState::PipelineAllocated
                || pipeline.replication == Redundancy::ONE
                || age >= pipeline_age
        })
    }
}
