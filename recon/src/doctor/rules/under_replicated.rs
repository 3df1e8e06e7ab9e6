//! Some containers have fewer copies than they should.

use super::{containers, lost_copies};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    // A drain also makes containers under-replicated, but is shown as a task.
    let finding = seen.containers("LOST_COPIES").map(|sample| {
        Finding::new(Warning, format!("there are too few copies of {}", containers(sample)))
            .cause(lost_copies(seen))
            .effect("all data is readable, but survives fewer failures. SCM copies it if another datanode has room")
            .command("ozone admin container report")
    });
    finding.into_iter().collect()
}
