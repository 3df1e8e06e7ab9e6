//! A service has no leader.

use crate::cluster::{Member, Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    [Service::Om, Service::Scm]
        .into_iter()
        .filter_map(|service| of_service(seen, service))
        .collect()
}

fn of_service(seen: &Observation, service: Service) -> Option<Finding> {
    let members: Vec<_> = seen
        .members()
        .filter(|member| member.service == service)
        .collect();
    if members.iter().any(|member| member.leads) {
        return None;
    }
    let failure = |member: &&Member| Some(format!("{member}: {}", member.report.as_ref().err()?));
    let failures: Vec<_> = members.iter().filter_map(failure).collect();
    let is_empty = |member: &&Member| member.report.as_ref().is_ok_and(|it| it.members.is_empty());
    let empty = members.iter().copied().filter(is_empty).count();
    let survivor = members
        .iter()
        .find(|member| member.report.is_ok() && !is_empty(member));
    let recover = format!("ozone {} --recover --dry-run", service.word());
    if let Some(survivor) = survivor.filter(|_| 2 * empty >= members.len()) {
        return Some(
            Finding::new(Critical, format!("no {service} leads"))
                .about(service)
                .cause(format!(
                    "{empty} of {} members have lost their data, so {survivor} has no quorum",
                    members.len()
                ))
                .effect("the service is down until you recover it with a surviving member as its only member")
                .command(format!(
                    "{recover}   # on the host of {survivor}, after stopping all {service}s"
                )),
        );
    }
    let (cause, command) = match members.iter().find(|member| member.report.is_err()) {
        Some(failed) if survivor.is_some() && 2 * (failures.len() + empty) >= members.len() => (
            format!("{}. If a majority is lost for good, see `{recover}` on a survivor", failures.join("; ")),
            super::restart(seen, failed),
        ),
        Some(failed) => (failures.join("; "), super::restart(seen, failed)),
        None => (
            "all members are running, but have not elected a leader: they cannot reach one another, their logs conflict, or an election is in progress".to_owned(),
            super::show_log(seen, service.word(), "each member"),
        ),
    };
    let effect = match service {
        Service::Om => "mounts hang, and S3 and the shell fail. No acknowledged change is lost",
        Service::Scm => "writes that need new blocks wait, and lost copies are not replaced",
    };
    Some(
        Finding::new(Critical, format!("no {service} leads"))
            .about(service)
            .cause(cause)
            .effect(effect)
            .command(command),
    )
}
