//! A datanode has not passed SCM's probe of its data port, although no heartbeat is overdue.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let heard = seen.expected_datanodes().filter(|node| !node.is_silent());
    let failed = heard.filter_map(|node| Some((node, seen.probe_failure(node)?)));
    failed
        .map(|(node, failure)| {
            Finding::new(Warning, format!("{node} cannot be reached for data"))
                .about(node)
                .cause(failure)
                .effect("its copies do not count, and new data may get too few")
                .command(super::show_log(seen, "datanode", node))
        })
        .collect()
}
