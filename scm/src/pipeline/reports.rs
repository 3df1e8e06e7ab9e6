//! Pipeline reports from datanodes: soft state.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_proto::scm::PipelineReport;

use super::Pipeline;
use crate::lock::RwLock;

/// One member's view of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberReport {
    /// The current leader, which may be the member itself.
    pub(crate) leader: Option<DatanodeId>,
    /// The member addresses that this member uses.
    pub(crate) addresses: Vec<String>,
    /// Whether its log has reached the size limit.
    pub(crate) log_full: bool,
}

/// A member's request to close a pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CloseRequest {
    pub(crate) reason: String,
    /// If set, the pipeline is closed only when a replacement can be created.
    pub(crate) can_wait: bool,
}

#[derive(Debug, Default)]
struct PipelineEntry {
    members: HashMap<DatanodeId, MemberReport>,
    close_requests: HashMap<DatanodeId, CloseRequest>,
    /// The members that have reported the pipeline since their registration, and then left it.
    left: BTreeSet<DatanodeId>,
}

impl PipelineEntry {
    /// Returns the reports of the pipeline's members, ignoring other datanodes.
    fn of_members<'a>(
        &'a self,
        pipeline: &'a Pipeline,
    ) -> impl Iterator<Item = (DatanodeId, &'a MemberReport)> {
        let members = pipeline.members.iter();
        members.filter_map(|node| Some((*node, self.members.get(node)?)))
    }
}

/// Reports by pipeline, including pipelines that SCM does not know.
#[derive(Debug, Default)]
pub(crate) struct PipelineReports {
    all: RwLock<HashMap<PipelineId, PipelineEntry>>,
    /// The datanodes that have sent a heartbeat since their registration.
    settled: RwLock<BTreeSet<DatanodeId>>,
}

impl PipelineReports {
    /// Applies a datanode's reports and returns whether anything changed. A `complete` list has all its pipelines, so
    /// unlisted ones are removed.
    pub(crate) fn apply_report(
        &self,
        node: DatanodeId,
        reports: &[PipelineReport],
        complete: bool,
    ) -> bool {
        let mut all = self.all.write();
        let mut changed = false;
        let mut named = BTreeSet::new();
        for report in reports {
            let Ok(id) = report.pipeline_id.parse::<PipelineId>() else {
                tracing::warn!(%node, id = report.pipeline_id, "ignoring a pipeline report with an invalid id");
                continue;
            };
            named.insert(id);
            let report = MemberReport {
                leader: leader_of(node, report),
                addresses: report.member_addresses.clone(),
                log_full: report.log_full,
            };
            let members = &mut all.entry(id).or_default().members;
            if members.get(&node) != Some(&report) {
                members.insert(node, report);
                changed = true;
            }
        }
        if complete {
            for (id, known) in all.iter_mut() {
                changed |= !named.contains(id) && known.members.remove(&node).is_some();
                known.close_requests.remove(&node);
                known.left.remove(&node);
            }
            all.retain(|_, known| {
                !known.members.is_empty()
                    || !known.close_requests.is_empty()
                    || !known.left.is_empty()
            });
        }
        drop(all);
        if complete {
            self.settled.write().remove(&node);
        } else {
            self.settled.write().insert(node);
        }
        changed
    }

    /// Whether a datanode has reported all its pipelines. It opens them before its first heartbeat.
    pub(crate) fn is_settled(&self, node: DatanodeId) -> bool {
        self.settled.read().contains(&node)
    }

    /// Records a close request. Returns true if it is the datanode's first for this pipeline, or more urgent than the
    /// previous one.
    pub(crate) fn request_close(
        &self,
        node: DatanodeId,
        id: PipelineId,
        close_request: CloseRequest,
    ) -> bool {
        let mut all = self.all.write();
        let close_requests = &mut all.entry(id).or_default().close_requests;
        let known = close_requests.get(&node);
        let is_new = known.is_none_or(|old| old.can_wait && !close_request.can_wait);
        if is_new {
            close_requests.insert(node, close_request);
        }
        is_new
    }

    /// Returns the most urgent close request from a member.
    pub(crate) fn close_request(&self, pipeline: &Pipeline) -> Option<CloseRequest> {
        let all = self.all.read();
        let close_requests = &all.get(&pipeline.id)?.close_requests;
        let of_members = pipeline
            .members
            .iter()
            .filter_map(|id| close_requests.get(id));
        of_members
            .min_by_key(|close_request| close_request.can_wait)
            .cloned()
    }

    pub(crate) fn report(&self, id: PipelineId, member: DatanodeId) -> Option<MemberReport> {
        self.all.read().get(&id)?.members.get(&member).cloned()
    }

    /// Whether any member reports the pipeline.
    pub(crate) fn is_reported(&self, pipeline: &Pipeline) -> bool {
        let all = self.all.read();
        let known = all.get(&pipeline.id);
        known.is_some_and(|known| known.of_members(pipeline).next().is_some())
    }

    /// Returns the member that reports itself as the leader, or else the leader that a follower reports.
    pub(crate) fn leader(&self, pipeline: &Pipeline) -> Option<DatanodeId> {
        let all = self.all.read();
        let known = all.get(&pipeline.id)?;
        let mut members = known.of_members(pipeline);
        let own = members.find(|(node, report)| report.leader == Some(*node));
        let followed = || {
            known
                .of_members(pipeline)
                .find_map(|(_, report)| report.leader)
        };
        let leader = own.map(|(node, _)| node).or_else(followed)?;
        pipeline.members.contains(&leader).then_some(leader)
    }

    /// Records that a member has left a pipeline.
    pub(crate) fn left(&self, id: PipelineId, member: DatanodeId) {
        if let Some(known) = self.all.write().get_mut(&id)
            && known.members.remove(&member).is_some()
        {
            known.left.insert(member);
        }
    }

    /// Whether a member is known to have had the pipeline, and to have left it.
    pub(crate) fn has_left(&self, id: PipelineId, member: DatanodeId) -> bool {
        let all = self.all.read();
        all.get(&id).is_some_and(|it| it.left.contains(&member))
    }

    /// Discards all reports and close requests of a datanode.
    pub(crate) fn drop_node(&self, node: DatanodeId) {
        self.settled.write().remove(&node);
        for known in self.all.write().values_mut() {
            known.members.remove(&node);
            known.close_requests.remove(&node);
        }
    }

    /// Discards the reports of a removed pipeline.
    pub(crate) fn remove(&self, id: PipelineId) {
        self.all.write().remove(&id);
    }

    /// Returns the pipeline and the reporter of each report that is for an unknown pipeline or from a non-member.
    pub(crate) fn non_member_reports(
        &self,
        pipelines: &[Arc<Pipeline>],
    ) -> Vec<(PipelineId, DatanodeId)> {
        let members: HashMap<_, _> = pipelines.iter().map(|p| (p.id, &p.members)).collect();
        let is_member = |id, node| members.get(&id).is_some_and(|all| all.contains(&node));
        let all = self.all.read();
        let reporters = all.iter().flat_map(|(id, known)| {
            let reporters = known.members.keys();
            reporters.map(move |node| (*id, *node))
        });
        reporters
            .filter(|(id, node)| !is_member(*id, *node))
            .collect()
    }
}

fn leader_of(node: DatanodeId, report: &PipelineReport) -> Option<DatanodeId> {
    if report.is_leader {
        return Some(node);
    }
    report
        .leader_uuid
        .parse()
        .ok()
        .filter(|_| report.has_leader)
}

#[cfg(test)]
mod tests {
    use ozone_model::Redundancy;

    use super::*;
    use crate::pipeline::PipelineState;
    use crate::testing::{node_id, pipeline_id};

    fn pipeline(id: u128, members: &[u128]) -> Pipeline {
        Pipeline {
            id: pipeline_id(id),
            replication: Redundancy::THREE,
            state: PipelineState::PipelineOpen,
            members: members.iter().map(|n| node_id(*n)).collect(),
            suggested_leader: None,
            changed_ms: 0,
        }
    }

    fn report(pipeline: u128, leader: Option<u128>, node: u128) -> PipelineReport {
        PipelineReport {
            pipeline_id: pipeline_id(pipeline).to_string(),
            is_leader: leader == Some(node),
            has_leader: leader.is_some(),
            leader_uuid: leader.map(|l| node_id(l).to_string()).unwrap_or_default(),
            member_addresses: Vec::new(),
            log_full: false,
        }
    }

    #[test]
    fn a_leader_is_known_from_itself_or_its_followers() {
        let reports = PipelineReports::default();
        let pipeline = pipeline(9, &[1, 2, 3]);
        assert!(reports.apply_report(node_id(1), &[report(9, None, 1)], false));
        assert_eq!(reports.leader(&pipeline), None);
        reports.apply_report(node_id(2), &[report(9, Some(3), 2)], false);
        assert_eq!(reports.leader(&pipeline), Some(node_id(3)));
        reports.apply_report(node_id(1), &[report(9, Some(1), 1)], false);
        assert_eq!(reports.leader(&pipeline), Some(node_id(1)));
        assert!(!reports.apply_report(node_id(1), &[report(9, Some(1), 1)], false));
    }

    #[test]
    fn only_its_own_registration_erases_that_a_member_has_left() {
        let reports = PipelineReports::default();
        reports.apply_report(node_id(1), &[report(9, Some(1), 1)], true);
        reports.left(pipeline_id(9), node_id(1));
        reports.apply_report(node_id(2), &[], true);
        assert!(reports.has_left(pipeline_id(9), node_id(1)));
        reports.apply_report(node_id(1), &[], true);
        assert!(reports.all.read().is_empty());
    }

    #[test]
    fn reports_from_non_members_are_ignored() {
        let reports = PipelineReports::default();
        let pipeline = pipeline(9, &[1, 2, 3]);
        reports.apply_report(node_id(4), &[report(9, Some(4), 4)], false);
        assert!(!reports.is_reported(&pipeline));
        assert_eq!(reports.leader(&pipeline), None);
        let known = [Arc::new(pipeline)];
        assert_eq!(
            reports.non_member_reports(&known),
            [(known[0].id, node_id(4))]
        );
        reports.apply_report(node_id(2), &[report(9, Some(2), 2)], false);
        assert!(reports.is_reported(&known[0]));
        assert_eq!(reports.leader(&known[0]), Some(node_id(2)));
    }

    #[test]
    fn only_members_can_request_a_close() {
        let reports = PipelineReports::default();
        let pipeline = pipeline(9, &[1, 2, 3]);
        let close_request = |can_wait| CloseRequest {
            reason: "log disk failed".to_owned(),
            can_wait,
        };
        reports.request_close(node_id(4), pipeline.id, close_request(false));
        assert_eq!(reports.close_request(&pipeline), None);
        assert!(reports.request_close(node_id(1), pipeline.id, close_request(true)));
        assert!(!reports.request_close(node_id(1), pipeline.id, close_request(true)));
        assert!(reports.request_close(node_id(2), pipeline.id, close_request(false)));
        assert_eq!(reports.close_request(&pipeline), Some(close_request(false)));
        reports.drop_node(node_id(2));
        assert_eq!(reports.close_request(&pipeline), Some(close_request(true)));
    }

    #[test]
    fn full_report_removes_unlisted_pipelines() {
        let reports = PipelineReports::default();
        reports.apply_report(node_id(1), &[report(8, None, 1), report(9, None, 1)], true);
        assert!(!reports.apply_report(node_id(1), &[report(9, None, 1)], false));
        assert!(reports.is_reported(&pipeline(8, &[1])));
        assert!(reports.apply_report(node_id(1), &[report(9, None, 1)], true));
        assert!(!reports.is_reported(&pipeline(8, &[1])));
        assert!(reports.report(pipeline_id(9), node_id(1)).is_some());
    }

    #[test]
    fn invalid_report_entries_are_skipped() {
        let reports = PipelineReports::default();
        let bad = PipelineReport {
            pipeline_id: "nonsense".to_owned(),
            ..PipelineReport::default()
        };
        assert!(reports.apply_report(node_id(1), &[bad, report(9, None, 1)], false));
        assert_eq!(
            reports.non_member_reports(&[]),
            [(pipeline_id(9), node_id(1))]
        );
        let known = Arc::new(pipeline(9, &[1]));
        assert!(reports.non_member_reports(&[known]).is_empty());
    }
}
