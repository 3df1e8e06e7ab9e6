//! A disk of a datanode will be full within days at its recent rate.

use super::{is_full, size, space_owner, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

const NOTICE_DAYS: u64 = 7;
const DAY_MS: f64 = 24.0 * 3600.0 * 1000.0;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let filling = seen.disks().filter(|(_, disk)| {
        !disk.failed && !is_full(disk) && disk.remaining / NOTICE_DAYS < disk.daily_growth
    });
    filling
        .map(|(node, disk)| {
            let left = time((disk.remaining as f64 / disk.daily_growth as f64 * DAY_MS) as u64);
            Finding::new(
                Warning,
                format!(
                    "the disk {} of {node} will be full in {left} at this rate",
                    disk.location
                ),
            )
            .about_disk(node, &disk.location)
            .cause(format!(
                "its free space shrinks by {} a day, and {} is left; {}",
                size(disk.daily_growth),
                size(disk.remaining),
                space_owner(disk)
            ))
            .effect("writes fail once too few datanodes have room for all copies. `ozone disk add` adds a disk")
            .command(super::free_space(node, disk))
        })
        .collect()
}
