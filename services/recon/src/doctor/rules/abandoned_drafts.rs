//! Mounts have left files of an object store unpublished.

use ozone_common::terminal::printable;

use super::counted;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for drafts in seen.om().into_iter().flat_map(|om| &om.drafts) {
        let (bucket, count) = (&drafts.bucket, counted(drafts.count, "abandoned draft"));
        let keys = drafts.keys.join(", ");
        let finding = Finding::new(Notice, format!("{bucket} has {count}, such as {}", printable(&keys)))
            .about(bucket)
            .cause("a mount crashed, was evicted or lost a write before it published the file, or another client replaced the file while it was open")
            .effect(format!("these unpublished objects use space and quota, but are not visible to S3, snapshots or mirrors. Those that have been set aside ({}) are deleted after ozone.om.draft.expire.threshold", drafts.set_aside))
            .command(format!("ozone sh draft list {bucket}"));
        findings.push(finding);
    }
    findings
}
