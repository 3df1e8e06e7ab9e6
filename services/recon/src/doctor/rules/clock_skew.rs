//! The clock of a server differs from that of most others.

use super::time;
use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

/// Far above the time that a report is under way.
const LIMIT_MS: u64 = 10_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let scm = seen
        .leader(Service::Scm)
        .map_or(0, |leader| leader.clock_offset_ms);
    let members = seen
        .replicas()
        .map(|(member, _)| (member.to_string(), member.clock_offset_ms));
    let datanodes = seen
        .datanodes()
        .filter(|node| !node.is_silent() && node.0.report.is_some());
    let datanodes =
        datanodes.map(|node| (node.to_string(), scm.saturating_add(node.0.clock_offset_ms)));
    let clocks: Vec<_> = members.chain(datanodes).collect();
    // This host has a vote too.
    let mut offsets: Vec<_> = clocks
        .iter()
        .map(|(_, offset)| *offset)
        .chain([0])
        .collect();
    offsets.sort_unstable();
    let middle = &offsets[(offsets.len() - 1) / 2..=offsets.len() / 2];
    let median = middle
        .iter()
        .copied()
        .min_by_key(|offset| offset.unsigned_abs())
        .unwrap_or(0);
    let skewed = clocks
        .into_iter()
        .filter(|(_, offset)| offset.abs_diff(median) > LIMIT_MS);
    skewed
        .map(|(server, offset)| {
            let direction = if offset > median { "ahead" } else { "behind" };
            Finding::new(
                Warning,
                format!(
                    "the clock of {server} is {} {direction}",
                    time(offset.abs_diff(median))
                ),
            )
            .about(&server)
            .cause("its host does not synchronise its time with the other servers")
            .effect(
                "files get wrong times, and tokens, S3 signatures and certificates may be refused",
            )
            .command(format!(
                "timedatectl set-ntp true   # on the host of {server}"
            ))
        })
        .collect()
}
