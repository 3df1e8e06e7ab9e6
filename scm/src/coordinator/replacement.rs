//! The reasons to replace a pipeline that still has its quorum.

use std::time::Duration;

use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;
use ozone_proto::space::Room;

use super::Coordinator;
use crate::node::Health;
use crate::pipeline::create::Candidates;
use crate::pipeline::reports::CloseRequest;
use crate::pipeline::transition::MemberStatus;
use crate::pipeline::{Pipeline, PipelineState};
use crate::scm::Scm;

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
        let nodes = &self.scm.nodes;
        pipeline.members.iter().find_map(|&member| {
            let is_missing = self.member_status(pipeline, member, now) == MemberStatus::Missing;
            let fault = if is_missing && !self.may_join(pipeline, member, now) {
                "has lost the pipeline"
            } else if !candidates.has_fit_pipeline() {
                return None;
            } else if nodes.room(member) == Room::Full {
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

    /// Requests the replacement of a pipeline with too many members in one rack. A young one may avoid datanodes whose
    /// failure only a client has seen so far.
    pub(super) fn crowded_rack(
        &self,
        pipeline: &Pipeline,
        candidates: &Candidates,
    ) -> Option<CloseRequest> {
        let age = Duration::from_millis(self.scm.clock.wall_ms().abs_diff(pipeline.changed_ms));
        (pipeline.is_open() && age > self.scm.silence_limit() && candidates.can_improve(pipeline))
            .then(|| CloseRequest {
                reason: "too many members share a rack".to_owned(),
                can_wait: true,
            })
    }

    /// Whether a member may still create the pipeline. After a restart it may have lost a log, with votes and entries
    /// that the others rely on.
    pub(super) fn may_join(&self, pipeline: &Pipeline, member: DatanodeId, now: Duration) -> bool {
        let pipeline_age =
            Duration::from_millis(self.scm.clock.wall_ms().abs_diff(pipeline.changed_ms));
        self.scm.nodes.age(member, now).is_some_and(|age| {
            pipeline.state == PipelineState::PipelineAllocated
                || pipeline.replication == Redundancy::ONE
                || age >= pipeline_age
        })
    }
}

impl Scm {
    /// Returns the datanodes that new pipelines may use.
    pub(crate) fn pipeline_candidates(&self, lags: impl Fn(DatanodeId) -> bool) -> Candidates {
        let views = self.node_views();
        let mut nodes = views.clone();
        let model = self.store.model();
        // `AddPipeline` accepts only datanodes whose registration is persisted.
        nodes.retain(|node| node.is_writable() && model.datanode(node.id).is_some());
        drop(model);
        nodes.sort_by_key(|node| std::cmp::Reverse(node.remaining));
        let ids = nodes.iter().map(|node| node.id);
        Candidates::new(ids, |id| {
            self.nodes.room(id) == Room::Ample && !lags(id) && !self.is_silent(id)
        })
        .in_racks(views)
    }
}
