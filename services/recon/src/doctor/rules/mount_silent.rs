//! A mount has stopped renewing its leases.

use super::{SILENT_MS, counted, evict, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let silent = seen
        .om()
        .into_iter()
        .flat_map(|om| &om.mounts)
        .filter(|mount| mount.silent_ms >= SILENT_MS);
    silent
        .map(|mount| {
            let mut held = Vec::new();
            if mount.locks > 0 {
                held.push(counted(mount.locks, "lock"));
            }
            if !mount.buckets.is_empty() {
                held.push(format!("delegations in {}", mount.buckets.join(", ")));
            }
            // The session of a sleeping laptop lasts for a day.
            let (severity, effect) = match held.is_empty() {
                true => (Notice, "it has no locks and no delegations".to_owned()),
                false => (
                    Warning,
                    format!(
                        "the mount still holds {}. A client that needs them waits until the OM evicts the mount",
                        held.join(" and ")
                    ),
                ),
            };
            Finding::new(
                severity,
                format!(
                    "{} has not renewed its leases for {}",
                    mount.description,
                    time(mount.silent_ms)
                ),
            )
            .about(&mount.description)
            .cause("its process is paused or killed, or its host is suspended or disconnected")
            .effect(effect)
            .command(evict(mount.session))
        })
        .collect()
}
