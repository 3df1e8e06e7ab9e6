//! Datanodes have containers that SCM has no record of.

use super::containers;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let unknown = seen.survey().and_then(|survey| survey.unknown.as_ref());
    let finding = unknown.map(|sample| {
        Finding::new(
            Critical,
            format!(
                "datanodes have {} that SCM does not know",
                containers(sample)
            ),
        )
        .cause("SCM has lost changes, for example after a restore from an old copy of its directories")
        .effect("the files in these containers are unreadable until SCM has begun a new epoch and adopted the containers")
        .command("ozone admin safemode status --verbose")
    });
    finding.into_iter().collect()
}
