//! Much free space can take no file, because its other copies would not fit elsewhere.

use ozone_model::DiskClass;

use super::{LISTED_IDS, size};
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

/// Stranded space counts from this fraction (1/n) of all space of its class.
const SHARE: u64 = 10;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let (map, Some(redundancy)) = (seen.map(), seen.default_redundancy()) else {
        return Vec::new();
    };
    let classes = DiskClass::ALL
        .into_iter()
        .filter(|it| !it.is_ssd() || map.has_classes());
    let findings = classes.filter_map(|class| {
        let usable = map.usable(redundancy.on(class));
        let fillable = redundancy.stored_bytes(usable.used.saturating_add(usable.available));
        if usable.stranded <= fillable.saturating_add(usable.stranded) / SHARE {
            return None;
        }
        let (disks, fitting) = map.additions(redundancy.on(class));
        let (host, prefix) = (
            disks.first()?.0.location.host(),
            if class.is_ssd() { "[SSD]" } else { "" },
        );
        let named = disks
            .iter()
            .take(LISTED_IDS)
            .map(|(node, bytes)| format!("{} in {}", size(*bytes), node.location.host()));
        let named = Vec::from_iter(named.chain((disks.len() > LISTED_IDS).then(|| "…".to_owned())));
        let finding = Finding::new(
            Notice,
            format!(
                "{} of free space on the class {class} is stranded",
                size(usable.stranded)
            ),
        )
        .about(class)
        .cause(format!(
            "the hosts, racks or zones are unequal in size, so only {} of files fit with {redundancy}",
            size(usable.available)
        ))
        .effect(format!(
            "this space cannot be used, and `df` does not count it. {} would fit if you added disks of {}",
            size(fitting),
            named.join(", ")
        ))
        .command(format!(
            "ozone disk add '{prefix}DIR'   # on the host {host}"
        ));
        Some(finding)
    });
    findings.collect()
}
