//! The disk with the log or the database of an OM or SCM is nearly full.

use super::{quoted, size};
use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::{Critical, Warning};

const LOW: u64 = 256 << 20;
/// Below this the OM refuses changes that need space.
const FULL: u64 = 64 << 20;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let fullest = seen.replicas().filter_map(|(member, report)| {
        Some((
            member,
            report.directories.iter().min_by_key(|dir| dir.available)?,
        ))
    });
    fullest
        .filter(|(_, dir)| dir.available < LOW)
        .map(|(member, dir)| {
            let (severity, effect) = match (member.service, dir.available < FULL) {
                (Service::Om, true) => (
                    Critical,
                    "unless a majority of the OMs have room, creating files fails with ENOSPC. Reads and deletions still work",
                ),
                (Service::Om, false) => (Warning, "creating files will soon fail with ENOSPC"),
                (Service::Scm, is_full) => (
                    if is_full { Critical } else { Warning },
                    "this SCM exits when its log cannot grow",
                ),
            };
            Finding::new(
                severity,
                format!("the metadata disk of {member} is nearly full"),
            )
            .about_disk(member, &dir.path)
            .cause(format!(
                "the filesystem of {} has {} of {} free",
                dir.path,
                size(dir.available),
                size(dir.capacity)
            ))
            .effect(effect)
            .command(format!(
                "du -axh -d 2 \"$(findmnt -no TARGET -T {})\" | sort -h | tail   # on its host",
                quoted(&dir.path)
            ))
        })
        .collect()
}
