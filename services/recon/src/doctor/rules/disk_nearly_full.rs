//! A disk of a datanode has little space left.

use super::{is_full, size, space_owner};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

/// The share of the capacity below which the free space is reported.
const LOW_DIVISOR: u64 = 20;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let low = seen.disks().filter(|(_, disk)| {
        !disk.failed && !is_full(disk) && disk.remaining < disk.capacity / LOW_DIVISOR
    });
    low.map(|(node, disk)| {
        Finding::new(
            Warning,
            format!(
                "the disk {} of {node} has only {} left",
                disk.location,
                size(disk.remaining)
            ),
        )
        .about_disk(node, &disk.location)
        .cause(space_owner(disk))
        .effect("writes fail once too few datanodes have room for all copies. `ozone disk add` adds a disk")
        .command(super::free_space(node, disk))
    })
    .collect()
}
