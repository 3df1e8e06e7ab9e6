//! An SCM still has a sub-CA of release 0.5.0 after the finalization.

use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut replicas = seen.replicas();
    let old = replicas.find(|(member, report)| {
        let certificate = report.server.as_ref().and_then(|it| it.certificate);
        member.service == Service::Scm
            && report.finalized_layout == report.software_layout
            && certificate.is_some_and(|it| it.has_long_oids && it.rotation_started_ms == 0)
    });
    Vec::from_iter(old.map(|(member, _)| {
        Finding::new(Notice, format!("{member} still issues the certificates of release 0.5.0"))
            .cause("the root CA has not renewed this SCM's intermediate CA. If this persists, the SCM with the root key is down, or that key is lost")
            .effect("programs written in Go reject these certificates")
            .command("ozone admin cert rotate   # if all SCMs run, and this lasts for a minute")
    }))
}
