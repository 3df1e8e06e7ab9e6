//! The other hosts lack the space to replace the copies of one host.

use std::collections::BTreeMap;

use ozone_proto::hdds::NodeOperationalState::InService;
use ozone_proto::scm::StorageReport;
use ozone_proto::space::Space;

use super::size;
use crate::cluster::{Datanode, Observation, is_local};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    Vec::from_iter(finding(seen))
}

/// On loopback, each datanode stands for a host.
fn host_of(node: Datanode<'_>) -> String {
    match &node.0.datanode {
        Some(it) if !is_local(&it.host_name) => format!("the host {}", it.host_name),
        _ => node.to_string(),
    }
}

fn finding(seen: &Observation) -> Option<Finding> {
    let mut hosts = BTreeMap::<String, Vec<&StorageReport>>::new();
    for (node, disk) in seen
        .disks()
        .filter(|(node, disk)| node.state() == InService && !disk.failed)
    {
        hosts.entry(host_of(node)).or_default().push(disk);
    }
    // With one copy, or without a spare host, no space would allow a repair.
    if !(2..hosts.len()).contains(&seen.default_redundancy()?.nodes()) {
        return None;
    }
    // A host takes both its data and its free space with it, so the largest one with data is the worst loss.
    let spaces = hosts
        .iter()
        .map(|(host, disks)| (host, Space::of(disks.iter().copied())));
    let (host, lost) = spaces
        .filter(|(_, it)| it.used > 0)
        .max_by_key(|(_, it)| it.attainable())?;
    let others = hosts.iter().filter(|(other, _)| *other != host);
    let free = Space::of(others.flat_map(|(_, disks)| disks).copied()).remaining;
    let problem = format!("too little space is left to repair the loss of {host}");
    let cause = format!(
        "it stores {}, and the others have {} free",
        size(lost.used),
        size(free)
    );
    let finding = Finding::new(Warning, problem)
        .about(host)
        .cause(cause)
        .effect("a repair would fill the disks, and still lack copies. Add disks with `ozone disk add`, or delete data")
        .command("ozone admin namespace du --replica /");
    (free < lost.used).then_some(finding)
}
