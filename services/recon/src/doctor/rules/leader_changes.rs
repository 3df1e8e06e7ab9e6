//! The OMs or the SCMs have recently changed their leader.
//!
//! Maintenance does so by intent, so a change is a notice. The warning counts only leaders that lost their role while
//! they ran: a restarted member has forgotten its changes, and a transfer is no loss.

use std::collections::BTreeSet;

use super::{counted, time};
use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

/// Pacing. Older changes do not count.
const WINDOW_MS: u64 = 600_000;
const WARNING_LOSSES: usize = 3;
/// Pacing. The warning becomes a notice this long after the last loss.
const CALM_MS: u64 = 90_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let services = [Service::Om, Service::Scm].into_iter();
    services.filter_map(|it| finding(seen, it)).collect()
}

fn finding(seen: &Observation, service: Service) -> Option<Finding> {
    let members = seen.replicas().filter(|(it, _)| it.service == service);
    let changes: Vec<_> = members
        .flat_map(|(member, report)| report.leader_changes.iter().map(move |it| (member, it)))
        .filter(|(_, change)| change.age_ms < WINDOW_MS)
        .collect();
    let last = time(changes.iter().map(|(_, it)| it.age_ms).min()?);
    let terms = BTreeSet::from_iter(changes.iter().map(|(_, it)| it.term));
    let (count, window) = (counted(terms.len() as u64, "time"), time(WINDOW_MS));
    let problem = format!(
        "the {service}s have changed their leader {count} in {window}, most recently {last} ago"
    );
    let losses = Vec::from_iter(changes.iter().filter(|(_, it)| it.lost));
    let unit = service.word();
    let finding = match losses.iter().min_by_key(|(_, it)| it.age_ms) {
        None => Finding::new(Notice, problem)
            .about(service)
            .cause("a leader has stopped, or has handed its role to another member")
            .command(format!("ozone admin {unit} roles")),
        Some((member, loss)) => {
            let is_unstable = losses.len() >= WARNING_LOSSES && loss.age_ms < CALM_MS;
            let count = counted(losses.len() as u64, "time");
            Finding::new(if is_unstable { Warning } else { Notice }, problem)
                .about(service)
                .cause(format!("a running leader has lost its role {count}, most recently {member}: it was paused, disconnected or short of CPU"))
                .command(format!("uptime; {}", super::show_log(seen, unit, member)))
        }
    };
    Some(finding.effect("requests wait during each election"))
}
