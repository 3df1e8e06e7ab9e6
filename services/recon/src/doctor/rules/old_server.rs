//! A server runs another release than this one.

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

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
                .effect("features that all servers must support stay off, and this report may miss some problems of that server")
                .command(format!("apt install ./ozone_*.deb && {restart}   # on the host of {name}"))
        })
        .collect()
}
