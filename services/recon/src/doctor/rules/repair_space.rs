//! The other hosts lack the space to replace the copies of one host.

use std::collections::BTreeMap;

use ozone_placement::{Level, Place};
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
fn host_of(node: Datanode<'_>, machines: &[(Place, &str)]) -> String {
    let own = node
        .location()
        .filter(|it| !is_local(it.host()))
        .map(|it| it.place());
    let first = own.and_then(|own| machines.iter().find(|it| it.0.shares(own, Level::Machine)));
    first.map_or_else(|| node.to_string(), |it| format!("the host {}", it.1))
}

fn finding(seen: &Observation) -> Option<Finding> {
    let mut hosts = BTreeMap::<String, Vec<&StorageReport>>::new();
    let map = seen.map();
    let machines = Vec::from_iter(
        map.domains(Level::Machine)
            .map(|it| (it[0].place, it[0].location.name(Level::Machine))),
    );
    for node in seen
        .datanodes()
        .filter(|it| it.state() == InService && !it.is_silent())
    {
        let working = node.0.storage.iter().filter(|it| !it.failed);
        hosts
            .entry(host_of(node, &machines))
            .or_default()
            .extend(working);
    }
    hosts.retain(|_, disks| !disks.is_empty());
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
        "it stores {}, and the other hosts have {} free",
        size(lost.used),
        size(free)
    );
    let finding = Finding::new(Warning, problem)
        .about(host)
        .cause(cause)
        .effect("a repair would fill the disks before all copies are replaced. Add disks with `ozone disk add`, or delete data")
        .command("ozone admin namespace du --replica /");
    (free < lost.used).then_some(finding)
}
