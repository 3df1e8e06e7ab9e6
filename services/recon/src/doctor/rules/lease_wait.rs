//! A delegation blocks another client.

use super::{evict, silence, time, why_not_returned};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

const LIMIT_MS: u64 = 3000;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let waits = seen.om().into_iter().flat_map(|om| &om.waits);
    waits
        .filter(|wait| !wait.for_lock && wait.waited_ms >= LIMIT_MS)
        .map(|wait| {
            let until = match silence(seen, wait.holder) {
                Some(_) => {
                    "the mount returns, or the OM evicts it after ozone.om.session.eviction.timeout"
                }
                None => "the mount has sent its changes. The OM does not automatically evict a client that still responds",
            };
            Finding::new(
                Warning,
                format!(
                    "{} has waited {} for {}",
                    seen.client(wait.waiter),
                    time(wait.waited_ms),
                    wait.path
                ),
            )
            .about(seen.client(wait.holder))
            .cause(why_not_returned(seen, wait.holder))
            .effect(format!("requests for that path wait until {until}"))
            .command(evict(wait.holder))
        })
        .collect()
}
