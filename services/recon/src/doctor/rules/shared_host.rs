//! Copies share a machine, because there are too few others, as while a cluster from `ozone up` grows.

use ozone_model::Redundancy;
use ozone_placement::Level;

use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let mut counts = seen.datanodes_by_machine();
    counts.retain(|(_, count)| *count > 1);
    if counts.is_empty()
        || seen
            .map()
            .rules()
            .of(Redundancy::THREE)
            .limit(Level::Machine)
            == 1
    {
        return Vec::new();
    }
    let finding = |(host, count)| {
        Finding::new(Warning, format!("{count} datanodes share the host {host}"))
            .about(host)
            .cause("there are too few other machines, or they are too small, to keep each copy on a different machine")
            .effect("the loss of this host can lose data or stop writes. Add hosts until there are three of similar size")
            .command("ozone status")
    };
    counts.into_iter().map(finding).collect()
}
