//! Deleted files have given way before the end of their time.

use ozone_proto::namespace::Shortage;

use super::counted;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for report in seen.om().into_iter().flat_map(|om| &om.kept_files) {
        let (bucket, gave_way) = (&report.bucket, report.gave_way.unwrap_or_default());
        let cause = match gave_way.shortage() {
            Shortage::Quota => {
                "live files need the room under a quota: raise the quota to keep deleted files for longer"
            }
            Shortage::Space => {
                "the disks of the cluster are nearly full: add disks to keep deleted files for longer"
            }
            Shortage::Extents => {
                "a truncated file had too many extents to stay recoverable: replace such files by renaming a new file over them"
            }
            Shortage::Count | Shortage::None => {
                "the bucket has reached the limit for the number of recoverable files"
            }
        };
        let count = counted(gave_way.count, "deleted file");
        let finding = Finding::new(Notice, format!("{bucket} has purged {count} early"))
            .about(bucket)
            .cause(cause)
            .effect("`ozone undelete` cannot restore the oldest deleted files. This notice disappears one day after the last early purge")
            .command(format!("ozone sh bucket info {bucket}"));
        findings.push(finding);
    }
    findings
}
