//! Blocks that the newest backup refers to were freed for lack of space.

use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let moved = seen
        .om()
        .and_then(|om| om.garbage)
        .map_or(0, |totals| totals.unrecorded_move);
    let is_recorded = seen
        .replicas()
        .filter(|(member, _)| member.service == Service::Om)
        .filter_map(|(_, replica)| replica.backups.as_ref()?.backups.last())
        .any(|newest| newest.index >= moved);
    if moved == 0 || is_recorded {
        return Vec::new();
    }
    vec![
        Finding::new(
            Warning,
            "blocks were freed before a backup had recorded the move of their data",
        )
        .cause("space was short, and the backups of the OM have failed or were too slow")
        .effect("a restore would lose the files that compaction has moved, even unchanged ones")
        .command("ozone admin backup create"),
    ]
}
