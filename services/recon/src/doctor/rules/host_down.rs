//! All services of a host are down, or its removal is unfinished. Other rules leave such a host to this one.

use ozone_proto::scm::{HostInfo, HostedService, ServiceState};

use super::{containers, time};
use crate::cluster::{Datanode, Observation};
use crate::doctor::Finding;
use crate::doctor::Severity::Warning;
use crate::hosts;

/// The hosts that this rule reports.
pub(super) struct DownHosts(Vec<HostInfo>);

fn is_down(service: &HostedService) -> bool {
    service.state() == ServiceState::Down
}

/// Whether the probes agree with the missing reports. A datanode that may be off has no state.
fn is_confirmed(host: &HostInfo) -> bool {
    let may_be_off =
        |it: &HostedService| it.name == hosts::DATANODE && it.state() == ServiceState::Unknown;
    host.services.iter().any(is_down)
        && host.services.iter().all(|it| is_down(it) || may_be_off(it))
}

impl DownHosts {
    /// Only hosts on SCM's record count. Of others, the doctor does not know all services.
    pub(super) fn of(seen: &Observation) -> Self {
        let recorded = seen.scm().into_iter().flat_map(|scm| &scm.hosts);
        let silent =
            Vec::from_iter(recorded.filter(|it| it.removing || it.services.iter().all(is_down)));
        if silent.is_empty() {
            return Self(Vec::new());
        }
        let mut down = hosts::list(seen);
        down.retain(|host| {
            host.removing
                || (is_confirmed(host) && silent.iter().any(|it| it.address == host.address))
        });
        Self(down)
    }

    pub(super) fn has(&self, address: &str) -> bool {
        self.0.iter().any(|host| host.address == address)
    }

    pub(super) fn has_datanode(&self, node: Datanode<'_>) -> bool {
        self.0
            .iter()
            .flat_map(|host| &host.datanodes)
            .any(|id| id == node.uuid())
    }

    /// Whether these hosts are the only known cause of absent copies.
    pub(super) fn explain_copies(&self, seen: &Observation) -> bool {
        let absent = Vec::from_iter(
            seen.expected_datanodes()
                .filter(|node| seen.probe_failure(*node).is_some()),
        );
        !absent.is_empty()
            && absent.iter().all(|node| self.has_datanode(*node))
            && !seen.disks().any(|(_, disk)| disk.failed)
    }
}

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let down = DownHosts::of(seen);
    down.0.iter().map(|host| of_host(seen, host)).collect()
}

fn of_host(seen: &Observation, host: &HostInfo) -> Finding {
    let address = &host.address;
    let finding = if host.removing {
        Finding::new(
            Warning,
            format!("the removal of the host {address} is unfinished"),
        )
        .about(address)
        .cause("`ozone host remove` is still running, or was interrupted")
        .command(format!("ozone host remove {address}"))
    } else {
        let names = Vec::from_iter(host.services.iter().map(|it| it.name.as_str())).join(", ");
        let silences = host
            .services
            .iter()
            .map(|it| it.silent_ms)
            .filter(|ms| *ms > 0);
        let silence = time(silences.min().unwrap_or(0));
        Finding::new(Warning, format!("the host {address} is down"))
            .about(address)
            .cause(format!("its services ({names}) have been unresponsive for at least {silence}: they are stopped, or the host is off or disconnected"))
            .command(format!("ozone host start   # on {address}. If it is lost for good: ozone host remove {address}"))
    };
    finding.effect(effect(seen, host))
}

fn effect(seen: &Observation, host: &HostInfo) -> String {
    let mut parts =
        vec!["the cluster survives fewer failures, so do not stop any more hosts".to_owned()];
    if host.services.iter().any(|it| it.name == "s3g") {
        parts.push("S3 clients need another gateway".to_owned());
    }
    if let Some(survey) = seen.survey().filter(|_| !host.datanodes.is_empty()) {
        if let Some(sample) = &survey.unconfirmed {
            parts.push(format!(
                "Not all copies of {} are confirmed",
                containers(sample)
            ));
        }
        if let Some(sample) = &survey.under_replicated {
            parts.push(format!(
                "There are too few copies of {}, which SCM replaces where it can",
                containers(sample)
            ));
        }
    }
    parts.join(". ")
}
