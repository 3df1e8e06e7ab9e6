//! fsck has found files unreadable, and they still refer to the lost data.

use std::collections::BTreeSet;

use ozone_common::terminal::printable;

use super::{LISTED_IDS, counted};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Critical;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let Some(lost) = seen
        .om()
        .map(|om| &om.lost_files)
        .filter(|it| !it.is_empty())
    else {
        return Vec::new();
    };
    let mut paths: BTreeSet<_> = lost.iter().map(|it| it.path.as_str()).collect();
    let bound = if paths.remove("") { "at least " } else { "" };
    let files = counted(paths.len().max(1) as u64, "unreadable file");
    let mut problem = format!("fsck has found {bound}{files}");
    for (n, path) in paths.into_iter().take(LISTED_IDS).enumerate() {
        problem.push_str(if n == 0 { ", such as " } else { ", " });
        problem.push_str(&printable(path));
    }
    let depth = if lost.iter().any(|it| it.deep) {
        " --deep"
    } else {
        ""
    };
    let finding = Finding::new(Critical, problem)
        .cause("the data was lost with its datanodes, is damaged, or was freed before the OM was restored to an earlier state")
        .effect("reads of the lost parts fail with EIO. Bring the data back, or replace or delete the files and their snapshots")
        .command(format!("ozone admin fsck{depth}   # lists the files, and ends this finding if none is left"));
    vec![finding]
}
