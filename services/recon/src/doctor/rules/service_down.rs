//! An S3 gateway or a Recon on SCM's record has stopped reporting. The other services have rules of their own.

use ozone_proto::scm::ServiceState;

use super::LISTED_IDS;
use super::host_down::DownHosts;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::{self, Critical, Notice, Warning};

struct Watched {
    name: &'static str,
    title: &'static str,
    /// The severity and the effect if some are down, and if all are.
    some: (Severity, &'static str),
    all: (Severity, &'static str),
}

const WATCHED: [Watched; 2] = [
    Watched {
        name: "s3g",
        title: "the S3 gateway",
        some: (Warning, "S3 clients need another gateway"),
        all: (
            Critical,
            "no gateway is left, so S3 requests fail. Mounts are not affected",
        ),
    },
    Watched {
        name: "recon",
        title: "Recon",
        some: (
            Notice,
            "only the other managers serve the console and the alerts",
        ),
        all: (Warning, "there is no console, and findings raise no alerts"),
    },
];

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let down = DownHosts::of(seen);
    WATCHED
        .iter()
        .filter_map(|it| of_service(seen, &down, it))
        .collect()
}

fn of_service(seen: &Observation, down: &DownHosts, watched: &Watched) -> Option<Finding> {
    let (mut silent, mut may_run) = (Vec::new(), false);
    for host in &seen.scm()?.hosts {
        match host.services.iter().find(|it| it.name == watched.name) {
            Some(it) if it.state() == ServiceState::Down => silent.push(host.address.as_str()),
            Some(_) => may_run = true,
            None => {}
        }
    }
    let (severity, effect) = if may_run { watched.some } else { watched.all };
    silent.retain(|host| severity == Critical || !down.has(host));
    if silent.len() > LISTED_IDS {
        silent.truncate(LISTED_IDS);
        silent.push("…");
    }
    let hosts = silent.join(", ");
    let finding = Finding::new(severity, format!("{} is down on {hosts}", watched.title))
        .about(format_args!("{} on {hosts}", watched.name))
        .cause("its process is stopped or paused, or it cannot reach SCM")
        .effect(effect)
        .command(format!(
            "ozone host restart {name}   # on {hosts}. If it is stopped for good: ozone host remove HOST --service {name}",
            name = watched.name
        ));
    (!silent.is_empty()).then_some(finding)
}
