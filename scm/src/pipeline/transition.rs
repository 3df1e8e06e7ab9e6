//! Pure function from a pipeline's state and member reports to its next transition.

use ozone_model::Redundancy;
use ozone_proto::hdds::PipelineState;

use super::Pipeline;
use super::reports::CloseRequest;

/// A pipeline that has not opened within this time is closed.
pub(crate) const CREATION_TIMEOUT_MS: u64 = 300_000;
/// How long a new pipeline with a quorum waits for its last member, which would otherwise miss the first writes and
/// have to fetch them.
const LAST_MEMBER_WAIT_MS: u64 = 5_000;

/// The status of one member with respect to a pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberStatus {
    /// The member reports the pipeline.
    Serving {
        /// Whether the member knows a leader.
        leader: bool,
    },
    /// The member is registered but does not have the pipeline.
    Missing,
    /// The member has not registered since SCM started, or may still be opening the pipeline.
    Unreported,
    /// The member is dead.
    Lost,
}

/// Input of [`decide`].
#[derive(Debug, Clone)]
pub(crate) struct PipelineView<'a> {
    pub(crate) pipeline: &'a Pipeline,
    /// In the order of `pipeline.members`.
    pub(crate) members: &'a [MemberStatus],
    pub(crate) close_request: Option<&'a CloseRequest>,
    /// Whether enough datanodes are healthy to create a replacement.
    pub(crate) replaceable: bool,
    /// Whether the pipeline has closing or quasi-closed containers.
    pub(crate) busy: bool,
    /// Wall time in ms since the epoch.
    pub(crate) now_ms: u64,
}

/// Output of [`decide`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    Keep,
    Open,
    /// Holds the reason, for the log.
    Close(String),
    /// No live member has the pipeline any more.
    Remove,
}

impl PipelineView<'_> {
    /// Whether the creation timeout has not expired yet.
    pub(crate) fn is_young(&self) -> bool {
        self.age_ms() < CREATION_TIMEOUT_MS
    }

    /// A change far in the future counts as old: a clock has jumped, and must not extend the timeouts.
    fn age_ms(&self) -> u64 {
        self.now_ms.abs_diff(self.pipeline.changed_ms)
    }

    fn count(&self, is: impl Fn(&MemberStatus) -> bool) -> usize {
        self.members.iter().filter(|member| is(member)).count()
    }

    fn serving(&self) -> usize {
        self.count(|member| matches!(member, MemberStatus::Serving { .. }))
    }

    fn lost(&self) -> usize {
        self.count(|member| *member == MemberStatus::Lost)
    }

    /// Counts the members that are dead, or that lack the pipeline after the creation timeout.
    fn gone(&self) -> usize {
        let young = self.is_young();
        self.lost() + self.count(|member| *member == MemberStatus::Missing && !young)
    }

    fn decide_allocated(&self) -> Decision {
        let replication = self.pipeline.replication;
        // The successor of a degraded pipeline begins with a dead member.
        let tolerated = if self.replaceable {
            0
        } else {
            replication.nodes() - replication.quorum()
        };
        if self.lost() > tolerated {
            return Decision::Close("a member died before the pipeline opened".to_owned());
        }
        if !self.is_young() {
            return Decision::Close("pipeline creation timed out".to_owned());
        }
        let led = self
            .members
            .contains(&MemberStatus::Serving { leader: true });
        let ready = match self.pipeline.replication {
            Redundancy::ONE => self.serving() == 1,
            Redundancy::THREE | Redundancy::ErasureCoded(_) => {
                led && self.serving() >= self.required_members()
            }
        };
        match ready {
            true => Decision::Open,
            false => Decision::Keep,
        }
    }

    /// Returns how many members must report a three-way pipeline before it opens. With too few healthy datanodes, the
    /// last one is not expected.
    fn required_members(&self) -> usize {
        if self.replaceable && self.age_ms() < LAST_MEMBER_WAIT_MS {
            Redundancy::THREE.nodes()
        } else {
            Redundancy::THREE.quorum()
        }
    }

    fn decide_open(&self) -> Decision {
        let (gone, replication) = (self.gone(), self.pipeline.replication);
        if gone > replication.nodes() - replication.quorum() {
            return Decision::Close(format!("{gone} of {} members are lost", self.members.len()));
        }
        // A degraded pipeline with a quorum stays open until it can be replaced.
        match gone > 0 && self.replaceable {
            true => Decision::Close("a member is lost and the pipeline can be replaced".to_owned()),
            false => Decision::Keep,
        }
    }

    fn decide_closed(&self) -> Decision {
        let left =
            |member: &MemberStatus| matches!(member, MemberStatus::Missing | MemberStatus::Lost);
        let empty = self.members.iter().all(left);
        match empty && (!self.busy || self.lost() > 0) {
            true => Decision::Remove,
            false => Decision::Keep,
        }
    }
}

/// Returns the next transition of a pipeline.
pub(crate) fn decide(view: &PipelineView<'_>) -> Decision {
    let close_request = view
        .close_request
        .filter(|_| view.pipeline.is_alive())
        .filter(|close_request| !close_request.can_wait || view.replaceable);
    if let Some(close_request) = close_request {
        return Decision::Close(close_request.reason.clone());
    }
    match view.pipeline.state {
        PipelineState::PipelineAllocated => view.decide_allocated(),
        PipelineState::PipelineOpen | PipelineState::PipelineDormant => view.decide_open(),
        PipelineState::PipelineClosed => view.decide_closed(),
    }
}

#[cfg(test)]
mod tests {
    use super::MemberStatus::{Lost, Missing, Unreported};
    use super::*;
    use crate::testing::{node_id, pipeline_id};

    const LED: MemberStatus = MemberStatus::Serving { leader: true };
    const UNLED: MemberStatus = MemberStatus::Serving { leader: false };
    const OLD_MS: u64 = CREATION_TIMEOUT_MS * 2;

    fn pipeline(state: PipelineState, members: &[MemberStatus]) -> Pipeline {
        let replication = match members.len() {
            1 => Redundancy::ONE,
            _ => Redundancy::THREE,
        };
        Pipeline {
            id: pipeline_id(9),
            replication,
            state,
            members: (1..).map(node_id).take(members.len()).collect(),
            suggested_leader: None,
            changed_ms: 0,
        }
    }

    fn decision(state: PipelineState, members: &[MemberStatus], now_ms: u64) -> Decision {
        decide(&PipelineView {
            pipeline: &pipeline(state, members),
            members,
            close_request: None,
            replaceable: false,
            busy: false,
            now_ms,
        })
    }

    #[test]
    fn a_clock_that_went_back_does_not_extend_the_creation_timeout() {
        let members = [LED, Unreported, Unreported];
        let mut pipeline = pipeline(PipelineState::PipelineAllocated, &members);
        pipeline.changed_ms = 3_600_000;
        assert!(closes(decide(&PipelineView {
            pipeline: &pipeline,
            members: &members,
            close_request: None,
            replaceable: false,
            busy: false,
            now_ms: 0,
        })));
    }

    fn closes(decision: Decision) -> bool {
        matches!(decision, Decision::Close(_))
    }

    #[test]
    fn single_node_pipeline_opens_once_reported() {
        let state = PipelineState::PipelineAllocated;
        assert_eq!(decision(state, &[Missing], 0), Decision::Keep);
        assert_eq!(decision(state, &[UNLED], 0), Decision::Open);
    }

    #[test]
    fn three_way_pipeline_opens_with_all_members_and_a_leader() {
        let state = PipelineState::PipelineAllocated;
        assert_eq!(decision(state, &[UNLED, UNLED, UNLED], 0), Decision::Keep);
        assert_eq!(decision(state, &[LED, UNLED, UNLED], 0), Decision::Open);
    }

    #[test]
    fn quorum_with_a_leader_opens_after_waiting_for_the_last_member() {
        let state = PipelineState::PipelineAllocated;
        let two = [LED, UNLED, Missing];
        assert_eq!(
            decision(state, &two, 0),
            Decision::Open,
            "it is not healthy"
        );
        let decision = |state, members: &[MemberStatus], now_ms| {
            decide(&PipelineView {
                pipeline: &pipeline(state, members),
                members,
                close_request: None,
                replaceable: true,
                busy: false,
                now_ms,
            })
        };
        assert_eq!(
            decision(state, &two, LAST_MEMBER_WAIT_MS - 1),
            Decision::Keep
        );
        assert_eq!(decision(state, &two, LAST_MEMBER_WAIT_MS), Decision::Open);
        let unled = [UNLED, UNLED, Missing];
        assert_eq!(decision(state, &unled, LAST_MEMBER_WAIT_MS), Decision::Keep);
        let one = [LED, Missing, Missing];
        assert_eq!(decision(state, &one, LAST_MEMBER_WAIT_MS), Decision::Keep);
    }

    #[test]
    fn allocated_pipeline_closes_on_timeout_or_member_loss() {
        let state = PipelineState::PipelineAllocated;
        assert!(closes(decision(state, &[LED, Missing, Missing], OLD_MS)));
        assert!(closes(decision(state, &[LED, Lost, Lost], 0)));
        let members = [LED, LED, Lost];
        assert!(closes(decide(&PipelineView {
            pipeline: &pipeline(state, &members),
            members: &members,
            close_request: None,
            replaceable: true,
            busy: false,
            now_ms: 0
        })));
    }

    #[test]
    fn allocated_pipeline_opens_with_a_dead_member_that_cannot_be_replaced() {
        let state = PipelineState::PipelineAllocated;
        assert_eq!(
            decision(state, &[LED, LED, Lost], LAST_MEMBER_WAIT_MS),
            Decision::Open
        );
    }

    #[test]
    fn degraded_pipeline_stays_open_until_it_is_replaceable() {
        let state = PipelineState::PipelineOpen;
        let members = [LED, LED, Lost];
        assert_eq!(decision(state, &members, OLD_MS), Decision::Keep);
        let replaceable = PipelineView {
            pipeline: &pipeline(state, &members),
            members: &members,
            close_request: None,
            replaceable: true,
            busy: false,
            now_ms: OLD_MS,
        };
        assert!(closes(decide(&replaceable)));
        assert!(closes(decision(state, &[LED, Lost, Lost], OLD_MS)));
        assert!(closes(decision(state, &[Lost], OLD_MS)));
    }

    #[test]
    fn unreported_members_do_not_close_a_pipeline() {
        let state = PipelineState::PipelineOpen;
        assert_eq!(decision(state, &[Unreported], OLD_MS), Decision::Keep);
        assert_eq!(
            decision(state, &[Unreported, Unreported, Unreported], OLD_MS),
            Decision::Keep
        );
        assert_eq!(decision(state, &[LED, LED, Missing], 0), Decision::Keep);
        assert!(closes(decision(state, &[Missing], OLD_MS)));
    }

    #[test]
    fn close_request_applies_if_urgent_or_replaceable() {
        let members = [LED];
        let decision = |can_wait, replaceable| {
            let close_request = CloseRequest {
                reason: "log disk failed".to_owned(),
                can_wait,
            };
            decide(&PipelineView {
                pipeline: &pipeline(PipelineState::PipelineOpen, &members),
                members: &members,
                close_request: Some(&close_request),
                replaceable,
                busy: false,
                now_ms: 0,
            })
        };
        let close = Decision::Close("log disk failed".to_owned());
        assert_eq!(decision(false, false), close);
        assert_eq!(decision(true, true), close);
        assert_eq!(decision(true, false), Decision::Keep, "no replacement");
    }

    #[test]
    fn closed_pipeline_is_removed_after_members_leave_and_containers_close() {
        let state = PipelineState::PipelineClosed;
        assert_eq!(decision(state, &[LED, Missing, Missing], 0), Decision::Keep);
        assert_eq!(
            decision(state, &[Unreported, Missing, Missing], 0),
            Decision::Keep
        );
        assert_eq!(
            decision(state, &[Missing, Missing, Lost], 0),
            Decision::Remove
        );
        let busy = |members: &[MemberStatus]| {
            decide(&PipelineView {
                pipeline: &pipeline(state, members),
                members,
                close_request: None,
                replaceable: false,
                busy: true,
                now_ms: 0,
            })
        };
        assert_eq!(busy(&[Missing]), Decision::Keep);
        assert_eq!(busy(&[Lost]), Decision::Remove);
    }
}
