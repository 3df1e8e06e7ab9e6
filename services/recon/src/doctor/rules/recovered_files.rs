//! A mount could not send some changes after its eviction, and has stored them in files of their own.

use ozone_common::terminal::printable;

use super::counted;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for mount in seen.om().into_iter().flat_map(|om| &om.mounts) {
        let Some(files) = &mount.recovered else {
            continue;
        };
        let (count, paths) = (
            counted(files.count, "recovered file"),
            files.paths.join(", "),
        );
        let problem = format!(
            "{} has stored {count}, such as {}",
            mount.description,
            printable(&paths)
        );
        let finding = Finding::new(Warning, problem)
            .about(&mount.description)
            .cause("the mount was evicted before it had sent these files. Another client has changed them since, a lock was lost, or an operator has ended the session")
            .effect("the original files lack changes that programs wrote to them. Each recovered file keeps those changes until its owner renames or removes it")
            .command("find MOUNTPOINT/VOLUME/BUCKET -name '.*.recovered-*'");
        findings.push(finding);
    }
    findings
}
