//! A mount has stopped renewing its leases.

use super::{counted, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

/// A mount renews four times a second.
const LIMIT_MS: u64 = 3000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let silent = seen
        .om()
        .into_iter()
        .flat_map(|om| &om.mounts)
        .filter(|mount| mount.silent_ms >= LIMIT_MS);
    silent
        .map(|mount| {
            Finding::new(Warning, format!("{} has not renewed its leases for {}", mount.description, time(mount.silent_ms)))
                .cause("its process is paused or killed, or its host is suspended or cut off")
                .effect(format!("others wait for the files that it writes and for its {}, until its session expires", counted(mount.locks, "lock")))
                .command("ps -o pid,stat,wchan,args -C ozone   # on the host of the mount")
        })
        .collect()
}
