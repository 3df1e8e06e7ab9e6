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
            Finding::new(
                Warning,
                format!("the disk {} of {node} has failed", disk.location),
            )
            .about_disk(node, &disk.location)
            .cause(format!("the datanode reports: {}", disk.failure))
            .effect("its copies count as lost, and SCM replaces them where it can. If you mount a new disk or the same one at that path, the datanode uses it without a restart")
            .command(format!(
                "ozone disk replace {}   # on the host of {node}, after mounting a new disk there",
                super::quoted(&disk.location)
            ))
        })
        .collect()
}
