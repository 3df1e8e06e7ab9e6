//! Containers depend on one zone, rack or machine more than the map requires.

use super::containers;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let finding = seen.containers("MIS_REPLICATED").map(|sample| {
        Finding::new(Warning, format!("one zone, rack or machine holds too much of {}", containers(sample)))
            .cause("hosts or their racks have changed, or the other hosts were down or full")
            .effect("this data survives fewer failures than it could. SCM moves it as soon as there is room elsewhere, unless `ozone admin containerbalancer status` shows that moves are paused")
            .command("ozone admin printTopology --order")
    });
    finding.into_iter().collect()
}
