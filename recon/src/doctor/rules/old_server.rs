//! A server runs another release than this one.

use crate::cluster::{Failure, Member, Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let restart = match seen.scms.is_installed {
        true => "ozone host restart",
        false => "systemctl restart 'ozone-*'",
    };
    let members = seen
        .replicas()
        .map(|(member, report)| (member.to_string(), report.server.as_ref()));
    let datanodes = seen
        .datanodes()
        .filter(|node| node.0.heard && !node.is_silent());
    let datanodes = datanodes.map(|node| {
        (
            node.to_string(),
            node.0
                .report
                .as_ref()
                .and_then(|report| report.server.as_ref()),
        )
    });
    let other = members
        .chain(datanodes)
        .filter(|(_, server)| server.is_none_or(|server| server.version != VERSION));
    other
        .map(|(name, server)| {
            let release = server.map_or("an older release".to_owned(), |server| format!("release {}", server.version));
            Finding::new(Notice, format!("{name} runs {release}, and this program is {VERSION}"))
                .about(&name)
                .cause("an upgrade is not finished")
                .effect("features that all servers must support stay off, and this report may lack some of its problems")
                .command(format!("apt install ./ozone_*.deb && {restart}   # on the host of {name}"))
        })
        .chain(seen.members().filter(|member| member.report == Err(Failure::Old)).map(without_report))
        .collect()
}

/// A wrong port gives the same answer, and must not pass for a healthy cluster.
fn without_report(member: &Member) -> Finding {
    let key = match member.service {
        Service::Om => "ozone.om.address",
        Service::Scm => "ozone.scm.client.address",
    };
    Finding::new(Warning, format!("{member} answers, but has no report"))
        .about(member)
        .cause("it runs an older release, and an upgrade is not finished; or another service has this port")
        .effect("this report lacks its problems")
        .command(format!("ozone getconf confKey {key}   # if that is right, upgrade the server"))
}
