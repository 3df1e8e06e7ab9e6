//! A datanode has not passed SCM's probe of its data port, although no heartbeat is overdue.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let heard = seen.expected_datanodes().filter(|node| !node.is_silent());
    let failed = heard.filter_map(|node| Some((node, seen.probe_failure(node)?)));
    failed
        .map(|(node, failure)| {
            Finding::new(
                Warning,
                format!("{node} cannot be reached for reads and writes"),
            )
            .about(node)
            .cause(failure)
            .effect(
                "the copies on this datanode are not counted, and new data may get too few copies",
            )
            .command(super::show_log(seen, "datanode", node))
        })
        .collect()
}
