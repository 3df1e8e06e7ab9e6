//! A mount holds up a background job.

use super::{evict, why_not_returned};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

/// Returns the problem and the effect for the name of a job's request.
fn describe(job: &str) -> (String, &'static str) {
    let work = match job {
        "TakeScheduledSnapshots" | "CreateSnapshotRequest" => {
            return (
                "scheduled snapshots lack changes that a mount has not sent yet".to_owned(),
                "these snapshots contain only committed data. The OM does not evict a client for a background job",
            );
        }
        "ApplyLifecycle" => "lifecycle rules",
        "AdvanceRestore" => "a restore or a clone",
        "InfoBucketRequest" => "the sync runs of a mirror",
        "DeleteKeyRequest" | "RenameKeyRequest" => "the emptying of the trash",
        other => other,
    };
    (
        format!("the OM postpones {work}"),
        "the work waits until the mount has sent its changes. The OM does not evict a client for a background job",
    )
}

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for mount in seen.om().into_iter().flat_map(|om| &om.mounts) {
        findings.extend(mount.postponed_jobs.iter().map(|job| {
            let (problem, effect) = describe(job);
            Finding::new(Warning, problem)
                .about(&mount.description)
                .cause(why_not_returned(seen, mount.session))
                .effect(effect)
                .command(evict(mount.session))
        }));
    }
    findings
}
