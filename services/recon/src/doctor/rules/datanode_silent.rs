//! A datanode has missed its heartbeats, and SCM has not given up on it yet.

use super::host_down::DownHosts;
use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let down = DownHosts::of(seen);
    let dead_after = seen.scm().map_or(0, |scm| scm.dead_interval_ms);
    let silent = seen
        .expected_datanodes()
        .filter(|node| node.is_silent() && !node.is_dead() && !down.has_datanode(*node));
    silent
        .map(|node| {
            let left = time(dead_after.saturating_sub(node.0.silent_ms));
            Finding::new(Warning, format!("{node} has sent no heartbeat for {}", time(node.0.silent_ms)))
                .about(node)
                .cause("its process is stopped or paused, or it cannot reach SCM")
                .effect(format!("reads use the other copies or shards, if enough are left. Unless the datanode returns, SCM starts to replace its copies in {left}"))
                .command(super::control(seen, "restart", "datanode", node))
        })
        .collect()
}
