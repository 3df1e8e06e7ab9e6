//! The database of an OM or SCM differs from that of the majority.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let diverged = seen.replicas().filter(|(_, report)| report.diverged);
    diverged
        .map(|(member, _)| {
            Finding::new(Warning, format!("the database of {member} differs from the others"))
                .about(member)
                .cause("its checksum differs from that of the majority, for example after a fault of its disk or memory")
                .effect("this member serves no requests until it has downloaded a new copy, which requires another member to be the leader")
                .command(format!("ozone admin {} checksum", member.service.word()))
        })
        .collect()
}
