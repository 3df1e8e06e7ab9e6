//! The OM cannot convert data to the redundancy of its files.

use ozone_proto::namespace::Conversion;

use super::{quoted, size, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

/// Any restart of a datanode can fail an attempt, so a younger failure is only a notice.
const WARNING_AGE_MS: u64 = 600_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let finding = |(bucket, conversion): (&str, &Conversion)| {
        let age_ms = seen.oms.at_ms.saturating_sub(conversion.failing_since_ms);
        let bytes = conversion.pending.iter().map(|it| it.bytes).sum();
        let problem = format!(
            "the conversion of {} in {bucket} has failed for {}",
            size(bytes),
            time(age_ms)
        );
        Finding::new(
            if age_ms < WARNING_AGE_MS {
                Notice
            } else {
                Warning
            },
            problem,
        )
        .about(bucket)
        .cause(conversion.failure.clone())
        .effect("the data keeps its current redundancy and disk usage. The OM will retry the conversion")
        .command(format!("ozone admin compact {}", quoted(bucket)))
    };
    let failing = seen.conversions().filter(|(_, it)| !it.failure.is_empty());
    failing.map(finding).collect()
}
