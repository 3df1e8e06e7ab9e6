//! An OM or SCM applies no log entries, although it has some.

use super::{directories, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Critical, Warning};

const LIMIT_MS: u64 = 3000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let stalled = seen
        .replicas()
        .filter(|(_, report)| report.stalled_ms >= LIMIT_MS);
    stalled
        .map(|(member, report)| {
            let (severity, effect) = match member.leads {
                true => (Critical, "all changes wait"),
                false => (
                    Warning,
                    "this member falls behind, and cannot take over from the leader",
                ),
            };
            Finding::new(
                severity,
                format!(
                    "{member} has applied no change for {}",
                    time(report.stalled_ms)
                ),
            )
            .about(member)
            .cause(format!(
                "the disk of its log or database hangs or is overloaded: {}",
                directories(report)
            ))
            .effect(effect)
            .command(format!(
                "dmesg --level=err,warn | tail; iostat -x 1 3   # on the host of {member}"
            ))
        })
        .collect()
}
