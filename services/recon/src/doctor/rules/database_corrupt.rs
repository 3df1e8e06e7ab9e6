//! The database of an OM or SCM is corrupt.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Critical, Warning};

const TAKES_COPY: &str = "another member serves requests while this one downloads a new copy, which needs disk space in addition to the old database";
const NEEDS_PEER: &str =
    "Start a healthy member. As soon as that member is the leader, this one downloads a new copy";
const NEEDS_BACKUP: &str =
    "No other member has a copy: restore a backup, or copy the readable data to a new cluster";

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let corrupt = seen
        .replicas()
        .filter(|(_, report)| !report.corruption.is_empty());
    corrupt
        .map(|(member, report)| {
            let has_source = seen.replicas().any(|(other, its)| {
                other.service == member.service
                    && its.in_quorum
                    && !its.diverged
                    && its.corruption.is_empty()
            });
            let failing = if report.halted {
                "all changes"
            } else {
                "requests that need the damaged rows"
            };
            let (severity, effect) = if has_source {
                (Warning, TAKES_COPY.to_owned())
            } else if report.members.len() > 1 {
                (
                    Critical,
                    format!("{failing} fail on this member. {NEEDS_PEER}"),
                )
            } else {
                (Critical, format!("{failing} fail. {NEEDS_BACKUP}"))
            };
            let service = member.service.word();
            Finding::new(severity, format!("the database of {member} is corrupt"))
                .about(member)
                .cause(report.corruption.clone())
                .effect(effect)
                .command(super::show_log(seen, service, member))
        })
        .collect()
}
