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
            .effect("reads of the affected files wait as long as a copy, or enough erasure-coded shards, may still come back. Otherwise they fail with EIO. `ozone admin fsck` lists the files, and `ozone admin container abandon` accepts the loss")
            .command(format!("ozone admin container info {}", sample.ids.first().unwrap_or(&0)))
    });
    finding.into_iter().collect()
}
