//! SCM has given up on a datanode.

use super::host_down::DownHosts;
use super::time;
use crate::Action;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let down = DownHosts::of(seen);
    let dead = seen
        .expected_datanodes()
        .filter(|node| node.is_dead() && !down.has_datanode(*node));
    dead.map(|node| {
        Finding::new(Warning, format!("{node} is dead"))
            .about(node)
            .cause(format!("it has sent no heartbeat for {}, which is more than ozone.scm.dead.node.interval", time(node.0.silent_ms)))
            .effect("its copies count as lost, and SCM replaces them where it can. Start the datanode again, or decommission it. `ozone admin datanode status decommission` then shows the remaining work")
            .command(format!("ozone admin datanode decommission {}", node.uuid()))
            .action("Decommission it", Action::Decommission { datanode: node.uuid().to_owned() })
    })
    .collect()
}
