//! The cluster stores a master key beside the keys that it wraps.

use super::counted;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let counts = seen
        .replicas()
        .map(|(_, report)| report.locally_wrapped_keys);
    let Some(count @ 1..) = counts.max() else {
        return Vec::new();
    };
    let keys = counted(count, "encryption key");
    let finding = Finding::new(Notice, format!("the cluster itself stores the master key of {keys}"))
        .cause("neither ozone.om.encryption.key.file nor a KMS was configured when these keys were created or last rotated")
        .effect("encryption protects only the disks of datanodes: OMs, SCMs and their backups hold the master key")
        .command("ozone admin encryption list");
    vec![finding]
}
