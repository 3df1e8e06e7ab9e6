//! An OM cannot unwrap keys of encryption at rest.

use super::counted;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    seen.replicas()
        .filter_map(|(member, report)| {
            let first = report.unavailable_keys.first()?;
            let keys = counted(report.unavailable_keys.len() as u64, "encryption key");
            let finding = Finding::new(Critical, format!("{member} cannot unwrap {keys}"))
                .about(member)
                .cause(format!("key {}: {}", first.name, first.problem))
                .effect("reads and writes of files that use these keys fail on this OM, at the latest after it restarts")
                .command("ozone admin encryption list");
            Some(finding)
        })
        .collect()
}
