//! All servers run a new release, but still write the formats of the previous one.

use crate::cluster::{Observation, Upgrade, UpgradeState};
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    if Upgrade::of(seen).state != UpgradeState::FinalizationRequired {
        return Vec::new();
    }
    vec![
        Finding::new(Notice, "The upgrade is not finalized")
            .cause("the servers still write the formats of the previous release, so that you can roll back")
            .effect("features that need the new formats stay off")
            .command("ozone admin upgrade finalize"),
    ]
}
