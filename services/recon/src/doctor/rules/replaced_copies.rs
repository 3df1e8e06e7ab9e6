//! An OM or SCM still has the directories that a recovery, a restore or a reset has kept.

use super::{quoted, size};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    // An OM and an SCM may share a directory, and then report the same copies.
    let owners = seen
        .replicas()
        .filter(|(_, report)| !report.replaced.is_empty());
    owners
        .map(|(member, report)| {
            let bytes = size(report.replaced.iter().map(|it| it.bytes).sum());
            let paths: Vec<_> = report.replaced.iter().map(|it| quoted(&it.path)).collect();
            Finding::new(
                Notice,
                format!("replaced directories take {bytes} beside {member}"),
            )
            .about(member)
            .cause("a recovery, restore or reset left these directories behind. They may hold the only copy of changes or keys, so they are not removed automatically")
            .effect("they take space on the metadata disk")
            .command(format!(
                "du -sh {}   # on its host; remove those that you no longer need",
                paths.join(" ")
            ))
        })
        .collect()
}
