//! An OM or SCM answers, but does not follow the leader.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let lagging = seen.replicas().filter(|(member, _)| {
        !member.follows() && !member.is_damaged() && seen.leader(member.service).is_some()
    });
    lagging
        .map(|(member, report)| {
            let cause = if report.in_quorum {
                "it has not stored and applied the latest changes: it is catching up, or its disk or network is slow"
            } else {
                "it does not hear from the leader: its Raft port is blocked, or it has just started"
            };
            let unit = member.service.word();
            Finding::new(Warning, format!("{member} does not follow the leader"))
                .about(member)
                .cause(cause)
                .effect("the service tolerates one failure fewer than usual")
                .command(super::show_log(seen, unit, member))
        })
        .collect()
}
