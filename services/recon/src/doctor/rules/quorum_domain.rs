//! The loss of one zone, rack or machine would end the quorum of the OMs or of the SCMs.

use ozone_placement::{Level, Location};

use crate::cluster::{Observation, Service};
use crate::doctor::Finding;
use crate::doctor::Severity::{Notice, Warning};
use crate::doctor::tolerance::voters;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let map = seen.map();
    let crowded = |service| {
        let voters = voters(seen, service).filter(|it| it.len() >= 3)?;
        let all: Vec<Location> = voters
            .iter()
            .map(|it| seen.location_of((*it)?))
            .collect::<Option<_>>()?;
        let places = Vec::from_iter(all.iter().map(Location::place));
        Level::ALL.into_iter().rev().find_map(|level| {
            let (domains, most) = (
                map.domains(level).len(),
                all.iter()
                    .max_by_key(|it| it.place().neighbours(&places, level))?,
            );
            let count = most.place().neighbours(&places, level);
            // Managers without a rack tell nothing about zones and racks.
            let is_known = level == Level::Machine
                || all
                    .iter()
                    .all(|it| it.name(Level::Rack) != ozone_config::topology::DEFAULT_RACK);
            (is_known && domains > 1 && all.len() - count <= all.len() / 2).then(|| {
                (
                    level,
                    most.name(level).to_owned(),
                    count,
                    all.len(),
                    domains,
                )
            })
        })
    };
    let found = [Service::Om, Service::Scm].map(crowded);
    let services = match &found {
        [om, scm] if om == scm => vec![("OMs and SCMs", om)],
        [om, scm] => vec![("OMs", om), ("SCMs", scm)],
    };
    let findings = services.into_iter().filter_map(|(name, found)| {
        let (level, domain, count, all, domains) = found.as_ref()?;
        // With two domains, one must have the majority.
        let (severity, remedy) = match domains {
            2 => (Notice, format!("Add a manager in a third {level}")),
            _ => (
                Warning,
                format!("Add a manager in another {level}, and then remove one from this {level}"),
            ),
        };
        let finding = Finding::new(
            severity,
            format!("{count} of the {all} {name} are in the {level} {domain}"),
        )
        .about(format_args!("{name} in {domain}"))
        .cause("the cluster does not move managers automatically")
        .effect(format!(
            "the loss of that {level} stops the cluster until it returns. {remedy}"
        ))
        .command("ozone host token manager");
        Some(finding)
    });
    findings.collect()
}
