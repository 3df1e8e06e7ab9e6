//! `ozone status`: the state of a cluster on one screen. It needs neither Recon nor a quorum.

use std::process::ExitCode;

use clap::Args;
use ozone_common::units::rounded_size;
use ozone_config::Config;
use ozone_proto::scm::ServiceState;
use ozone_recon::cluster::{Domain, Observation, Service};
use ozone_recon::doctor::Diagnosis;
use ozone_recon::hosts;
use serde_json::{Value, json};

use crate::{doctor, output};

/// The findings, and the absent servers of one service, that the text names.
const LISTED: usize = 4;
/// The most rows of zones, racks and machines in the text.
const TREE_ROWS: usize = 24;

/// Arguments of `ozone status`.
#[derive(Args)]
pub(crate) struct StatusArgs {
    /// Prints JSON, with all findings.
    #[arg(long)]
    json: bool,
}

/// The servers of one service.
struct Servers {
    name: &'static str,
    leader: Option<String>,
    /// Each address, and whether it is up. `None` if only a leading SCM would know them.
    all: Option<Vec<(String, bool)>>,
}

impl Servers {
    fn absent(&self) -> Vec<&str> {
        self.all
            .iter()
            .flatten()
            .filter(|it| !it.1)
            .map(|it| it.0.as_str())
            .collect()
    }

    fn row(&self) -> [String; 4] {
        let mut absent = self.absent();
        let up = match &self.all {
            Some(all) => format!("{} of {}", all.len() - absent.len(), all.len()),
            None => "unknown".to_owned(),
        };
        if absent.len() > LISTED {
            absent.truncate(LISTED);
            absent.push("…");
        }
        let leader = self.leader.as_deref().unwrap_or("-");
        [
            self.name.to_owned(),
            up,
            leader.to_owned(),
            absent.join(", "),
        ]
    }

    fn to_json(&self) -> Value {
        let (total, absent) = (self.all.as_ref().map(Vec::len), self.absent());
        let up = total.map(|total| total - absent.len());
        json!({ "service": self.name, "up": up, "total": total, "leader": self.leader, "absent": absent })
    }
}

fn services(seen: &Observation) -> Vec<Servers> {
    let mut found = Vec::new();
    for service in [Service::Om, Service::Scm] {
        let members = seen.members().filter(|it| it.service == service);
        found.push(Servers {
            name: service.word(),
            leader: seen.leader(service).map(|it| it.address.clone()),
            all: Some(
                members
                    .map(|it| (it.address.clone(), it.report.is_ok()))
                    .collect(),
            ),
        });
    }
    let from_scm = |name: &'static str, all: Vec<(String, bool)>| Servers {
        name,
        leader: None,
        all: seen.scm().is_some().then_some(all),
    };
    let datanodes = seen.expected_datanodes();
    let datanodes = datanodes.map(|it| {
        (
            it.address(),
            !it.is_silent() && seen.probe_failure(it).is_none(),
        )
    });
    found.push(from_scm(hosts::DATANODE, datanodes.collect()));
    for name in ["s3g", "recon"] {
        let recorded = seen.scm().into_iter().flat_map(|scm| &scm.hosts);
        let all = Vec::from_iter(recorded.filter_map(|host| {
            let service = host.services.iter().find(|it| it.name == name)?;
            Some((host.address.clone(), service.state() == ServiceState::Up))
        }));
        // Only the hosts of `ozone init` and `ozone join` record these services.
        if !all.is_empty() {
            found.push(from_scm(name, all));
        }
    }
    found
}

/// Leaves out the lowest levels until the table fits.
fn tree(mut domains: Vec<Domain>) -> Option<String> {
    while domains.len() > TREE_ROWS
        && let Some(lowest @ 1..) = domains.iter().map(|it| it.depth).max()
    {
        domains.retain(|it| it.depth < lowest);
    }
    let omitted = domains.split_off(domains.len().min(TREE_ROWS)).len();
    let share = |used: u64, free: u64| match used.saturating_add(free) {
        0 => "-".to_owned(),
        size => format!(
            "{:.0} % of {}",
            100.0 * used as f64 / size as f64,
            rounded_size(size)
        ),
    };
    let row = |it: &Domain| {
        [
            format!("{}{} {}", "  ".repeat(it.depth), it.level, it.name),
            it.datanodes.to_string(),
            share(it.used - it.ssd_used, it.free - it.ssd_free),
            share(it.ssd_used, it.ssd_free),
        ]
    };
    let table = output::table(
        ["PLACE", "DATANODES", "DISK", "SSD"],
        0,
        domains.iter().map(row),
    );
    match omitted {
        _ if domains.is_empty() => None,
        0 => Some(table),
        more => Some(format!("{table}\n`ozone status --json` has {more} more.")),
    }
}

fn text(seen: &Observation, diagnosis: &Diagnosis) -> String {
    let known = |value: Option<String>| value.unwrap_or_else(|| "unknown".to_owned());
    let storage = seen.storage();
    let [blocks, free, capacity] =
        [storage.blocks, storage.free, storage.capacity].map(rounded_size);
    let disks = seen
        .scm()
        .map(|_| format!("{blocks} of data with its copies, {free} free of {capacity}"));
    let servers = services(seen);
    let mut parts = vec![
        format!("{}\n{}", diagnosis.summary, diagnosis.tolerance),
        output::table(
            ["SERVICE", "UP", "LEADER", "ABSENT"],
            0,
            servers.iter().map(Servers::row),
        ),
        format!(
            "Hosts:   {}\nDisks:   {}\nMounts:  {}",
            known(seen.scm().map(|_| hosts::list(seen).len().to_string())),
            known(disks),
            known(seen.om().map(|om| om.mounts.len().to_string())),
        ),
    ];
    parts.extend(tree(seen.topology()));
    if !diagnosis.findings.is_empty() {
        let mut lines =
            Vec::from_iter(diagnosis.findings.iter().take(LISTED).map(doctor::headline));
        lines.push(format!(
            "`ozone doctor` explains each finding ({} in all).",
            diagnosis.findings.len()
        ));
        parts.push(lines.join("\n"));
    }
    parts.join("\n\n")
}

fn to_json(seen: &Observation, diagnosis: &Diagnosis) -> Value {
    json!({
        "health": diagnosis.to_json(),
        "services": Vec::from_iter(services(seen).iter().map(Servers::to_json)),
        "hosts": seen.scm().map(|_| hosts::list(seen).len()),
        "storage": seen.scm().map(|_| seen.storage()),
        "usableBytes": seen.usable_bytes(),
        "topology": seen.topology(),
        "mounts": seen.om().map(|om| om.mounts.len()),
    })
}

pub(crate) async fn run(args: &StatusArgs, config: Config) -> ExitCode {
    doctor::check(config, |seen, diagnosis| {
        output::either(args.json, to_json(seen, diagnosis), text(seen, diagnosis))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ozone_proto::monitor::ReplicaReport;
    use ozone_recon::cluster::{Failure, Member};

    use super::*;

    #[test]
    fn without_a_quorum_the_status_names_the_absent_members_and_invents_no_zero() {
        let mut seen = Observation::default();
        for (address, report) in [
            ("a:1", Ok(ReplicaReport::default())),
            ("b:1", Err(Failure::Silent)),
        ] {
            Arc::make_mut(&mut seen.oms).members.push(Member {
                service: Service::Om,
                name: String::new(),
                address: address.to_owned(),
                leads: false,
                report,
                clock_offset_ms: 0,
            });
        }
        Arc::make_mut(&mut seen.scms).is_installed = true;
        let diagnosis = Diagnosis::of(&seen);
        assert!(
            diagnosis.findings[0]
                .command
                .starts_with("ozone host restart om ")
        );
        let (shown, value) = (text(&seen, &diagnosis), to_json(&seen, &diagnosis));
        let words = Vec::from_iter(shown.split_whitespace()).join(" ");
        for part in [
            "om 1 of 2 - b:1",
            "datanode unknown",
            "cannot be counted now. No OM and no SCM answers as the leader.",
            "Disks: unknown",
            "CRITICAL No OM leads",
        ] {
            assert!(words.contains(part), "{shown}");
        }
        assert!(value["storage"].is_null() && value["services"][2]["up"].is_null());
    }
}
