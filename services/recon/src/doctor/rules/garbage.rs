//! Most of the stored bytes are garbage.

use super::size;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

/// Less is not worth a finding, however empty the cluster is.
const MIN_BYTES: u64 = 32 << 20;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let Some(totals) = seen.om().and_then(|om| om.garbage) else {
        return Vec::new();
    };
    if totals.garbage < MIN_BYTES || totals.garbage <= totals.stored / 2 {
        return Vec::new();
    }
    let is_short = seen.status().is_some() && seen.storage().free < totals.garbage;
    let problem = format!(
        "{} of the {} in blocks are garbage, not counting copies",
        size(totals.garbage),
        size(totals.stored)
    );
    let finding = Finding::new(if is_short { Warning } else { Notice }, problem)
        .effect("overwritten and deleted data takes disk space that no quota counts");
    vec![if totals.collectable >= totals.garbage / 2 {
        finding
            .cause("compaction is behind the writers, or is off: see ozone.om.compaction.rate and ozone.om.compaction.enabled")
            .command("ozone admin compact /")
    } else {
        finding
            .cause("the garbage is in blocks that clients are still writing, or between ranges that snapshots or file copies still need")
            .command("ozone admin compact --status")
    }]
}
