//! A file lock blocks a process of another mount.

use super::{evict, silence, time};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};

const LIMIT_MS: u64 = 2500;
/// Programs wait for locks by design, so only a long wait is a warning.
const LONG_MS: u64 = 60_000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let waits = seen.om().into_iter().flat_map(|om| &om.waits);
    waits
        .filter(|wait| wait.for_lock && wait.waited_ms >= LIMIT_MS)
        .map(|wait| {
            let severity = if wait.waited_ms < LONG_MS {
                Notice
            } else {
                Warning
            };
            let waiter = seen.client(wait.waiter);
            Finding::new(
                severity,
                format!(
                    "{waiter} has waited {} for a lock on {}",
                    time(wait.waited_ms),
                    wait.path
                ),
            )
            .about(seen.client(wait.holder))
            .cause(format!(
                "process {} holds it, through {}",
                wait.holder_pid,
                seen.client(wait.holder)
            ))
            .effect("the waiting program hangs until that process unlocks or ends, or its mount is evicted")
            .command(match silence(seen, wait.holder) {
                Some(_) => evict(wait.holder),
                None => format!("ps -fp {}   # on the host of the holder", wait.holder_pid),
            })
        })
        .collect()
}
