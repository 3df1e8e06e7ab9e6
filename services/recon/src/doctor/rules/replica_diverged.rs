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
                .cause("its checksum is not that of the majority, as after a fault of its disk or memory")
                .effect("it serves nothing until it has taken a new copy, which needs another member that leads")
                .command(format!("ozone admin {} checksum", member.service.word()))
        })
        .collect()
}
