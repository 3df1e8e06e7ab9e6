//! A disk of a datanode has operations in progress, and completes none.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let heard = seen.datanodes().filter(|node| !node.is_silent());
    let stalled = heard.flat_map(|node| {
        node.0
            .report
            .iter()
            .flat_map(|report| &report.stalled)
            .map(move |disk| (node, disk))
    });
    stalled
        .map(|(node, disk)| {
            Finding::new(Warning, format!("the disk {disk} of {node} hangs"))
                .about_disk(node, disk)
                .cause("no operation on it has completed for over a second: the device is failing, frozen or overloaded")
                .effect("data with three copies is served from the other copies. Requests for data with only one copy wait")
                .command(format!("dmesg --level=err,warn | tail; iostat -x 1 3   # on the host of {node}"))
        })
        .collect()
}
