//! There are several zones or racks, and yet the loss of one would lose data.

use ozone_placement::{Level, Node};

use super::size;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    Vec::from_iter(finding(seen))
}

fn finding(seen: &Observation) -> Option<Finding> {
    // Other rules explain missing copies, and data that SCM is about to move.
    let survey = seen
        .survey()
        .filter(|it| it.fewest_copies >= Some(3) && seen.containers("MIS_REPLICATED").is_none())?;
    let map = seen.map();
    let is_exposed = |level: &Level| {
        survey.spare_domains.get(*level as usize) == Some(&0) && map.domains(*level).len() > 1
    };
    let level = [Level::Zone, Level::Rack].into_iter().find(is_exposed)?;
    let bytes = |nodes: &[Node]| {
        nodes
            .iter()
            .map(|it| it.space(None).attainable())
            .fold(0, u64::saturating_add)
    };
    let largest = map.domains(level).max_by_key(|it| bytes(it))?;
    let name = largest[0].location.name(level);
    let finding = Finding::new(Notice, format!("the loss of the {level} {name} can lose data"))
        .about(name)
        .cause(format!(
            "this {level} has {} of the cluster's {}. Replication needs two {level}s that can each hold one copy of all data, and erasure coding needs three or four",
            size(bytes(largest)),
            size(bytes(map.nodes()))
        ))
        .effect(format!("that data is also unreadable while the {level} is down. It is redistributed automatically once the other {level}s have more hosts"))
        .command("ozone status");
    Some(finding)
}
