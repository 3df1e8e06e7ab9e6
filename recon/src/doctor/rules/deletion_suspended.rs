//! Metadata has gone back in time, and no administrator has accepted the losses yet.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

const EFFECT: &str = "files may have lost data, and no space is freed";
const LOST_DECISIONS: &str =
    ". SCM has forgotten recent decommissions and maintenances: repeat them";

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let suspension = seen.status().and_then(|status| status.suspension.as_ref());
    let finding = suspension.map(|suspension| {
        let more = if suspension.new_epoch {
            LOST_DECISIONS
        } else {
            ""
        };
        Finding::new(
            Warning,
            "deletion is suspended, because metadata has gone back in time",
        )
        .cause(&suspension.reason)
        .effect(format!("{EFFECT}{more}"))
        .command("ozone admin fsck   # lists the losses; then add --accept-losses")
    });
    finding.into_iter().collect()
}
