//! Metadata has gone back in time, and no administrator has accepted the losses yet.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

const EFFECT: &str = "files may have lost data, and no space is freed";
const LOST_DECISIONS: &str =
    ". SCM has lost recent decommission and maintenance requests, so repeat them";

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let suspension = seen.status().and_then(|status| status.suspension.as_ref());
    let finding = suspension.map(|suspension| {
        // SCM stores no suspension for an unconfirmed claim.
        if suspension.id == 0 {
            return Finding::new(
                Warning,
                "deletion is suspended, because a datanode contradicts SCM",
            )
            .cause(&suspension.reason)
            .effect("no space is freed, and SCM may refuse that datanode")
            .command("ozone admin datanode list");
        }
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
