//! A disk of a datanode has only its reserve left.

use super::{is_full, size, space_owner};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Critical, Warning};

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let working = || seen.disks().filter(|(_, disk)| !disk.failed);
    let copies = seen
        .default_redundancy()
        .map_or(1, |it| it.staged().nodes());
    let mut with_room: Vec<_> = working()
        .filter(|(_, disk)| !is_full(disk))
        .map(|(node, _)| node.uuid())
        .collect();
    with_room.dedup();
    let (severity, effect) = match with_room.len() < copies {
        true => (
            Critical,
            "writes fail with ENOSPC. Reads and deletions still work. `ozone disk add` adds a disk",
        ),
        false => (
            Warning,
            "this disk accepts no new data, so the other disks fill faster. `ozone disk add` adds a disk",
        ),
    };
    working()
        .filter(|(_, disk)| is_full(disk))
        .map(|(node, disk)| {
            Finding::new(
                severity,
                format!("the disk {} of {node} is full", disk.location),
            )
            .about_disk(node, &disk.location)
            .cause(format!(
                "{}; {} is reserved by hdds.datanode.volume.min.free.space",
                space_owner(disk),
                size(disk.reserved)
            ))
            .effect(effect)
            .command(super::free_space(node, disk))
        })
        .collect()
}
