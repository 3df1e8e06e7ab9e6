//! An OM or SCM gives no report, while another leads.

use super::host_down::DownHosts;
use crate::cluster::{Member, Observation};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;
use crate::hosts::host_of;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let down = DownHosts::of(seen);
    let led = seen.members().filter(|member| {
        seen.leader(member.service).is_some() && !down.has(&host_of(&member.address))
    });
    led.filter_map(|member| of_member(seen, member)).collect()
}

fn of_member(seen: &Observation, member: &Member) -> Option<Finding> {
    let failure = member.report.as_ref().err()?;
    let all = seen
        .members()
        .filter(|other| other.service == member.service);
    let (total, running) = all.fold((0, 0), |(total, running), other| {
        (total + 1, running + usize::from(other.report.is_ok()))
    });
    let effect = match running > total / 2 + 1 {
        true => format!("none yet, because {running} of the {total} members are running"),
        false => format!(
            "none yet, but the service stops if one more {} fails",
            member.service
        ),
    };
    let finding = Finding::new(Warning, format!("{member} is out of service")).about(member);
    Some(
        finding
            .cause(failure.to_string())
            .effect(effect)
            .command(super::restart(seen, member)),
    )
}
