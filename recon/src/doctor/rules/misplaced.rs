//! Containers depend on one rack more than the racks require.

use super::containers;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let finding = seen.containers("MIS_REPLICATED").map(|sample| {
        Finding::new(Warning, format!("one rack holds too much of {}", containers(sample)))
            .cause("the racks have changed, or other racks were down or full")
            .effect("this data is unreadable while that rack is down. SCM moves it as soon as another rack has room")
            .command("ozone admin printTopology --order")
    });
    finding.into_iter().collect()
}
