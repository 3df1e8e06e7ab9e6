//! Blocks that the newest backup of an OM refers to were freed.

use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let freed = seen
        .om()
        .and_then(|om| om.garbage)
        .map_or(0, |totals| totals.freed_move.max(totals.freed_deletion));
    let oms = seen
        .replicas()
        .filter(|(member, _)| member.service == Service::Om);
    let findings = oms.filter_map(|(member, replica)| {
        let report = replica.backups.as_ref().filter(|it| it.enabled)?;
        let is_outdated = match report.backups.iter().rfind(|it| it.damage.is_empty()) {
            Some(newest) => newest.index < freed,
            // An OM that has just started has yet to list its backups.
            None => freed > 0 && !report.failure.is_empty(),
        };
        let problem = format!("blocks were freed, but no backup of {member} records the deletion or move of their data");
        is_outdated.then(|| {
            Finding::new(Warning, problem)
                .about(member)
                .cause("backups were turned off or failed while space was short, or a majority of the OMs took a backup while this OM was down, slow or unable to take one")
                .effect("a restore from this OM's backups may lose files. Check the backups with `ozone admin backup list`")
                .command("ozone admin backup create")
        })
    });
    findings.collect()
}
