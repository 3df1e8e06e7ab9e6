//! A datanode has taken a disk out of service, or cannot read it.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let failed = seen
        .disks()
        .filter(|(_, disk)| disk.failed || !disk.failure.is_empty());
    failed
        .map(|(node, disk)| {
            let effect = match disk.failed {
                true => "its copies count as lost until the disk is repaired and the datanode restarts",
                false => "calls for its data fail. SCM replaces its copies only after a restart of the datanode",
            };
            Finding::new(
                Warning,
                format!("the disk {} of {node} has failed", disk.location),
            )
            .cause(format!("the datanode reports: {}", disk.failure))
            .effect(effect)
            .command(format!(
                "dmesg --level=err | tail   # on the host of {node}"
            ))
        })
        .collect()
}
