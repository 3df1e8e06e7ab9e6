//! A write delegation blocks another client.

use super::time;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

const LIMIT_MS: u64 = 2000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let waits = seen.om().into_iter().flat_map(|om| &om.waits);
    waits
        .filter(|wait| !wait.for_lock && wait.waited_ms >= LIMIT_MS)
        .map(|wait| {
            Finding::new(Warning, format!("{} has waited {} for {}", seen.client(wait.waiter), time(wait.waited_ms), wait.path))
                .cause(format!("{} holds the lease to write it and does not return it: it is paused, or cannot store its buffer", seen.client(wait.holder)))
                .effect("others cannot read or write the file. The OM ends the lease of a silent mount, which loses its unsynced writes")
                .command("ps -o pid,stat,wchan,args -C ozone   # on the host of the holder")
        })
        .collect()
}
