//! Some containers have fewer copies than they should.

use super::{containers, lost_copies};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    // A drain makes copies on purpose, and is shown as a task.
    let only_drains = seen.scm().is_some_and(|scm| !scm.drains.is_empty())
        && !seen.datanodes().any(|node| node.is_dead());
    let finding = seen.containers("UNDER_REPLICATED").filter(|_| !only_drains).map(|sample| {
        Finding::new(Warning, format!("there are too few copies of {}", containers(sample)))
            .cause(lost_copies(seen))
            .effect("all data is readable, but survives fewer failures. SCM copies it if another datanode has room")
            .command("ozone admin container report")
    });
    finding.into_iter().collect()
}
