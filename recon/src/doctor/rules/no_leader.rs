//! A service has no leader.

use crate::cluster::{Failure, Member, Observation, Service};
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
    // A server of an older release may well lead.
    if members
        .iter()
        .any(|member| member.leads || matches!(member.report, Err(Failure::Old)))
    {
        return None;
    }
    let failure = |member: &&Member| Some(format!("{member}: {}", member.report.as_ref().err()?));
    let failures: Vec<_> = members.iter().filter_map(failure).collect();
    let (cause, command) = match members.iter().find(|member| member.report.is_err()) {
        Some(failed) => (failures.join("; "), super::restart(failed)),
        None => (
            "all members run, but elect no leader: they cannot reach one another, or an election is in progress".to_owned(),
            format!("journalctl -u ozone-{} -n 50   # on each member", service.word()),
        ),
    };
    let effect = match service {
        Service::Om => "mounts hang, and S3 and the shell fail. No acknowledged change is lost",
        Service::Scm => "writes that need new blocks wait, and lost copies are not replaced",
    };
    Some(
        Finding::new(Critical, format!("no {service} leads"))
            .cause(cause)
            .effect(effect)
            .command(command),
    )
}
