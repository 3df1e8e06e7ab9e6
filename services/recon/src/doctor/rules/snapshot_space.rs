//! The snapshots of one bucket hold most of the stored bytes.

use super::size;
use crate::Action;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

/// Less is not worth a finding, however empty the cluster is.
const MIN_BYTES: u64 = 16 << 20;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let stored = seen.storage().blocks;
    let held = seen
        .om()
        .into_iter()
        .flat_map(|om| &om.snapshots)
        .filter(|_| stored > 0);
    held.filter(|held| held.bytes >= MIN_BYTES && held.bytes > stored / 2)
        .map(|held| {
            let (bucket, name) = (&held.bucket, &held.largest);
            let freed = match held.largest_bytes {
                0 => format!("several snapshots share these files, of which {name} is the oldest"),
                bytes => format!("deleting {name} frees {}", size(bytes)),
            };
            let finding = Finding::new(
                Notice,
                format!(
                    "snapshots of {bucket} hold {} of the {} that are stored",
                    size(held.bytes),
                    size(stored)
                ),
            )
            .about(bucket)
            .cause(format!(
                "they keep files that have been deleted or overwritten since; {freed}"
            ))
            .effect("deleting these files has freed no space");
            if held.largest_is_held {
                return finding
                    .effect(format!(
                        "deleting these files has freed no space, and {name} has a hold"
                    ))
                    .command(format!("ozone sh snapshot info {bucket} {name}"));
            }
            finding
                .command(format!("ozone sh snapshot delete {bucket} {name}"))
                .action(
                    "Delete the snapshot",
                    Action::DeleteSnapshot {
                        path: bucket.clone(),
                        name: name.clone(),
                    },
                )
        })
        .collect()
}
