//! An OM or SCM has no recent backup, or cannot take one.

use ozone_proto::backup::BackupReport;

use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

fn cause(report: &BackupReport) -> Option<String> {
    let damage = report
        .backups
        .last()
        .map(|it| &it.damage)
        .filter(|it| !it.is_empty());
    if !report.enabled {
        Some("ozone.backup.enabled is false".to_owned())
    } else if !report.failure.is_empty() {
        Some(format!("the last attempt has failed: {}", report.failure))
    } else if let Some(damage) = damage {
        Some(format!("the last backup is damaged: {damage}"))
    } else {
        report
            .overdue
            .then(|| format!("no backup to {} has ended in time", report.location))
    }
}

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let findings = seen.replicas().filter_map(|(member, replica)| {
        let (report, now_ms) = (replica.backups.as_ref()?, replica.server.as_ref()?.wall_ms);
        let cause = cause(report)?;
        let problem = match report.backups.iter().rfind(|it| it.damage.is_empty()) {
            Some(last) => format!(
                "the newest backup of {member} is {} old",
                time(now_ms.saturating_sub(last.created_ms))
            ),
            None => format!("{member} has no known backup"),
        };
        Some(
            Finding::new(if report.enabled { Warning } else { Notice }, problem)
                .about(member)
                .cause(cause)
                .effect("if all members lose their metadata, all changes since the last backup are lost. While backups fail, the space of moved and deleted data is not freed")
                .command("ozone admin backup create"),
        )
    });
    findings.collect()
}
