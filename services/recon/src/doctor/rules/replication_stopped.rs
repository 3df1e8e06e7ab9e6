//! The replication manager is switched off.

use crate::Action;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let finding = seen
        .status()
        .filter(|status| status.replication_stopped)
        .map(|_| {
            Finding::new(Warning, "the replication manager is stopped")
                .cause("an administrator has run `ozone admin replicationmanager stop`")
                .effect("lost copies are not replaced, and drains make no progress")
                .command("ozone admin replicationmanager start")
                .action("Start it", Action::StartReplication {})
        });
    finding.into_iter().collect()
}
