//! No running datanode has a copy of some containers, or too few have a unit.

use super::{containers, lost_copies};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    // In safe mode, the datanodes may not have reported yet.
    let missing = seen
        .survey()
        .and_then(|survey| survey.missing.as_ref())
        .filter(|_| seen.status().is_some_and(|status| !status.safe_mode));
    let finding = missing.map(|sample| {
        Finding::new(Critical, format!("there is no copy of {}", containers(sample)))
            .cause(lost_copies(seen))
            .effect("reads of their files wait while a copy may return, or enough units to decode one, and otherwise fail with EIO. `ozone admin fsck` names them, and `ozone admin container abandon` accepts the loss")
            .command(format!("ozone admin container info {}", sample.ids.first().unwrap_or(&0)))
    });
    finding.into_iter().collect()
}
