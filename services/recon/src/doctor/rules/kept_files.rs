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
                "live files need their share of a quota: raise it to keep deleted files for longer"
            }
            Shortage::Space => {
                "the disks of the cluster are nearly full: add disks to keep deleted files for longer"
            }
            Shortage::Extents => {
                "a file had too many extents to be kept at its truncation: replace such files by a rename"
            }
            Shortage::Count | Shortage::None => {
                "the bucket has reached the limit for the number of kept files"
            }
        };
        let count = counted(gave_way.count, "deleted file");
        let finding = Finding::new(Notice, format!("{bucket} has dropped {count} early"))
            .about(bucket)
            .cause(cause)
            .effect("`ozone undelete` cannot bring back the oldest. This notice ends a day after the last")
            .command(format!("ozone sh bucket info {bucket}"));
        findings.push(finding);
    }
    findings
}
