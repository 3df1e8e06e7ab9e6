//! A rotation of the root CA has begun and is not finished.

use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

const OVERDUE_MS: u64 = 30 * 24 * 3600 * 1000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let ages = super::servers(seen).into_iter().filter_map(|(_, server)| {
        let started_ms = server.certificate?.rotation_started_ms;
        (started_ms > 0).then(|| server.wall_ms.saturating_sub(started_ms))
    });
    let finding = ages.max().map(|age_ms| {
        let severity = if age_ms > OVERDUE_MS { Warning } else { Notice };
        Finding::new(
            severity,
            format!(
                "the rotation of the root CA is not finished after {}",
                time(age_ms)
            ),
        )
        .cause("an administrator must first give HTTPS clients the new root")
        .effect("the old root is still trusted")
        .command("ozone admin cert rotate --finish --dry-run")
    });
    finding.into_iter().collect()
}
