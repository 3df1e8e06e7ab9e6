//! The leading OM has not served the current slot of a snapshot schedule.

use ozone_proto::monitor::OverdueSchedule;

use super::{quoted, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

/// Each round of a mirror delays the schedule of its target, so a shorter delay is only a notice.
const WARNING_AGE_MS: u64 = 600_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let overdue = seen.om().into_iter().flat_map(|om| &om.overdue_schedules);
    overdue.map(finding).collect()
}

fn finding(overdue: &OverdueSchedule) -> Finding {
    let (subject, command) = match overdue.bucket.as_str() {
        "" => ("every bucket", "ozone admin om roles".to_owned()),
        bucket => (bucket, format!("ozone sh snapshot list {}", quoted(bucket))),
    };
    let age = time(overdue.age_ms);
    let severity = if overdue.age_ms < WARNING_AGE_MS {
        Notice
    } else {
        Warning
    };
    Finding::new(
        severity,
        format!("the snapshot schedule of {subject} has been overdue for {age}"),
    )
    .about(&overdue.bucket)
    .cause(overdue.error.clone())
    .effect("changes since the last snapshot cannot be restored")
    .command(command)
}
