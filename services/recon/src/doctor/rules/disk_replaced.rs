//! A datanode has found an empty directory in the place of a disk.

use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

/// How long the notice stays.
const NOTICE_MS: u64 = 3_600_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let new = seen.disks().filter(|(_, disk)| !disk.replaces.is_empty());
    new.filter_map(|(node, disk)| {
        let now_ms = node.0.report.as_ref()?.server.as_ref()?.wall_ms;
        let age_ms = now_ms.saturating_sub(disk.adopted_ms);
        (age_ms < NOTICE_MS).then(|| {
            Finding::new(
                Notice,
                format!("the disk {} of {node} is new", disk.location),
            )
            .about_disk(node, &disk.location)
            .cause(format!(
                "the directory of disk {} was empty {} ago",
                disk.replaces,
                time(age_ms)
            ))
            .effect("SCM replaces the copies of the old disk from other datanodes")
            .command("ozone admin container report")
        })
    })
    .collect()
}
