//! A datanode has no rack, although others have one.

use ozone_config::topology::DEFAULT_RACK;

use crate::cluster::{Datanode, Observation};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

fn has_rack(node: Datanode<'_>) -> bool {
    let rack = node
        .0
        .datanode
        .as_ref()
        .and_then(|it| it.network_location.as_deref());
    rack.is_some_and(|rack| rack != DEFAULT_RACK)
}

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let has_racks = seen.expected_datanodes().any(has_rack);
    let finding = |node| {
        Finding::new(Warning, format!("{node} has no rack, although others have one"))
            .about(node)
            .cause("ozone.rack is not set on this datanode, and no topology table or script of SCM lists it")
            .effect(format!("SCM treats {DEFAULT_RACK} as a separate rack, so all copies may end up in the same physical rack. Set the datanode's rack, and restart it"))
            .command("ozone admin printTopology --order")
    };
    seen.expected_datanodes()
        .filter(|node| has_racks && !has_rack(*node))
        .map(finding)
        .collect()
}
